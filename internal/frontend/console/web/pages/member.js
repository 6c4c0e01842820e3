// The Member page shows one member: its state and problems, its machine, and its contact with the others.
import { Facts, Failure, Header, Notice, Section, Status, Table, html, needsAction } from '../ui.js'
import { link, useApp, useData } from '../data.js'
import { NONE, bytes, duration, latency, moment, orNone, plural, rate } from '../format.js'
import { Plot, Ranges } from '../plot.js'
import { Problems, Steps } from './alarms.js'

export default { title: 'Member', parent: 'cluster', View }

const problemsOf = (m, o) => o.problems.filter(p => p.members.includes(m.name))
export const levelOf = (m, o) => m.reported ? problemsOf(m, o).find(needsAction)?.level ?? (m.state === 'serving' ? 'ok' : 'warn') : 'none'
export const roleOf = m => m.state !== 'serving' ? m.state[0].toUpperCase() + m.state.slice(1) : m.leader ? 'Leader' : m.learner ? 'Learner' : 'Follower'
export const lagOf = m => m.behind === null ? NONE : plural(m.behind, 'entry', 'entries')
export const versionOf = m => m.version && (m.keelson ? m.version : 'etcd ' + m.version)

// A machine in --peers that is not a member has no ID, and no page.
export const MemberLink = ({ of, range }) => of.id ? html`<a class="strong" href=${link('member', { id: of.id, range })}>${of.name}</a>` : html`<b>${of.name}</b>`

const line = (label, color, values) => ({ label, color, values })
const cores = n => n === null ? NONE : n.toFixed(2)

export function Requests(props) {
  const s = props.plots.series
  return html`<${Plot} title="Requests per second" ...${props} format=${rate} lines=${[
    line('get', 'ac', s.gets), line('txn', 's2', s.txns), line('put, del', 's3', s.puts?.map((n, i) => n === null ? n : n + s.deletes[i])), line('lease', 's4', s.leases)]} />`
}

export function Latency(props) {
  const s = props.plots.series, { overview } = useApp()
  if (s.gets && !s.read_p99 && !s.write_p99 && overview.data?.members.some(m => !m.keelson && /^3\.[56]\./.test(m.version))) return html`<${Notice} title="No request latency has been measured."
    command="--metrics=extensive">etcd 3.5 and 3.6 report it only if they are started with this flag:<//>`
  return html`<${Plot} title="Latency" ...${props} format=${latency} least=${0.0003} lines=${[
    line('write p99', 'ac', s.write_p99), line('write p50', 's4', s.write_p50), line('read p99', 's2', s.read_p99)]} />`
}

// Failed is never clipped, because its spikes are all that it has to show.
export function Failed(props) {
  const s = props.plots.series
  return html`<${Plot} title="Failed requests per second" ...${props} format=${rate} least=${0.6} unclipped lines=${[
    line('unavailable', 'ac', s.failed_unavailable), line('deadline exceeded', 's2', s.failed_deadline), line('no space or over a limit', 's3', s.failed_exhausted)]} />`
}

function summary(m, o) {
  if (m.state === 'waiting' && !o.members.some(other => other.leader)) return `${m.name} is running, but the cluster has no leader.`
  if (m.state !== 'serving') return `${m.name} is ${m.state}.`
  return `${m.name} is ${m.leader ? 'the leader' : m.learner ? 'a learner' : 'a follower'}${m.reported ? ', and is healthy' : ''}.`
}

function View({ params }) {
  const { overview: { data: o, at }, stale } = useApp(), m = o?.members.find(m => m.id === params.id)
  const { data, asked, error } = useData(m?.reported && 'series', { range: params.range, member: params.id }, 5000)
  const name = html`<a href=${link('cluster', { range: params.range })}>Cluster</a> / ${m?.name ?? 'Member'}`
  if (!m) return html`<${Header} name=${name} sentence=${o && 'The cluster has no member with this ID.'}>${o && 'It may have been removed.'}<//>`
  const problems = problemsOf(m, o), worst = problems.find(needsAction), others = problems.filter(p => p !== worst)
  const plots = m.reported && asked?.member === m.id && data, marks = o.events.filter(e => e.mark)
  return html`
    <${Header} name=${name} level=${stale ? 'none' : worst?.level ?? levelOf(m, o)} sentence=${stale ? `Not updated since ${moment(at)}.` : worst?.sentence ?? summary(m, o)}
      tools=${plots && html`<${Ranges} value=${params.range} />`}>${worst && !stale ? worst.context : m.url || m.address}<//>
    ${worst?.steps.length > 0 && html`<${Section} title="How to fix it"><${Steps} of=${worst} revision=${o.revision} /><//>`}
    ${others.length > 0 && html`<${Section} title=${worst ? 'Other problems' : 'Notes'}><${Problems} of=${others} revision=${o.revision} /><//>`}
    <section><${Figures} m=${m} />
      ${!m.reported && html`<${Notice} title="${m.name} has not reported.">Its own figures and plots appear here when it does.<//>`}</section>
    <${Contacts} m=${m} o=${o} range=${params.range} />
    ${plots ? html`<${Plots} key=${m.id} plots=${plots} marks=${marks} />` : m.reported && html`<${Failure} error=${error} lacks="keep a history of its metrics" command="etcdctl console">A console on your own machine can plot its /metrics:<//>`}`
}

function Figures({ m }) {
  const r = m.resources ?? {}, outOf = (used, limit, format) => format(used) + (limit ? ' of ' + format(limit) : '')
  return html`<${Facts} of=${[
    [m.state === 'serving' ? 'Role' : 'State', roleOf(m)],
    m.behind !== null && ['Behind leader', lagOf(m)],
    m.silent > 0 && ['Silent for', duration(m.silent)],
    r.cpu_limit > 0 && ['CPU', `${cores(r.cpu_cores ?? 0)} of ${+r.cpu_limit.toFixed(1)} ${r.cpu_limit === 1 ? 'core' : 'cores'}`],
    r.memory_bytes > 0 && ['Memory', outOf(r.memory_bytes, r.memory_limit_bytes, bytes)],
    (r.disk_bytes > 0 || r.disk_free_bytes > 0) && ['Free disk space', outOf(r.disk_free_bytes, r.disk_bytes, bytes)],
    m.keelson && ['Disk sync p99', orNone(r.sync_p99_us / 1e6, latency)],
    m.reported && ['Database', outOf(m.keelson ? m.in_use : m.disk, m.quota, bytes)],
    m.uptime > 0 && ['Uptime', duration(m.uptime)],
    m.version && ['Version', versionOf(m)],
    ['ID', html`<code>${m.id}</code>`],
  ].filter(Boolean)} />`
}

// Contacts shows both directions of each connection, because a network can fail in only one, and because only the
// other members can describe a member that does not report.
function Contacts({ m, o, range }) {
  const rows = o.members.filter(other => other !== m && other.id)
    .map(other => ({ other, ours: m.contacts.find(c => c.id === other.id), theirs: other.contacts.find(c => c.id === m.id) }))
  const heard = c => !c ? NONE : c.connected && c.silent < 5000 ? 'Connected'
    : html`<b class="warn">${c.never_heard ? 'Nothing yet' : c.silent < 1000 ? 'Disconnected' : 'Silent for ' + duration(c.silent)}</b>`
  const roundTrip = ({ ours, theirs }) => orNone([ours, theirs].find(c => c?.connected && c.silent < 5000 && c.round_trip)?.round_trip, latency)
  return rows.some(row => row.ours || row.theirs) && html`<${Section} title="Contact with the other members"><${Table} rows=${rows} columns=${[
    { title: 'Member', cell: ({ other }) => html`<span class="member"><${Status} level=${levelOf(other, o)} /><${MemberLink} of=${other} range=${range} /></span>` },
    { title: 'Role', look: 'wide t2', cell: ({ other }) => roleOf(other) },
    { title: 'To ' + m.name, look: 'wraps t2', cell: row => heard(row.ours) },
    { title: 'From ' + m.name, look: 'wraps t2', cell: row => heard(row.theirs) },
    { title: 'Round trip', look: 'num', cell: roundTrip }]} /><//>`
}

function Plots(props) {
  const s = props.plots.series, measured = values => values?.some(v => v !== null)
  const single = (title, values, format, least) => measured(values) && html`<${Plot} key=${title} title=${title} ...${props} format=${format} least=${least} lines=${[line('', 'ac', values)]} />`
  return html`<div class="columns">
    ${single('CPU cores in use', s.cpu_cores, cores, 0.03)}${single('Memory', s.memory_bytes, bytes)}
    <${Plot} key="sync" title="Disk sync latency" ...${props} format=${latency} least=${0.0003} lines=${[line('p99', 'ac', s.sync_p99), line('p50', 's4', s.sync_p50)]} />
    ${single('Free disk space', s.disk_free_bytes, bytes)}${single('Longest round trip', s.round_trip, latency, 0.0003)}
    <${Requests} key="requests" ...${props} /><${Latency} key="latency" ...${props} />${s.failed_unavailable && html`<${Failed} key="failed" ...${props} />`}</div>`
}
