// The Cluster page shows the health of the cluster, its members, and recent load and events.
import { Bar, Command, Failure, Header, Section, Status, Switch, Table, Time, html, useMemo } from '../ui.js'
import { here, link, useApp, useData } from '../data.js'
import { NONE, bytes, duration, latency, moment, number, orNone, percent, plural, rate } from '../format.js'
import { Plot, Sparkline } from '../plot.js'
import { MoveLeader, Opens } from '../change.js'

export default { title: 'Cluster', place: 10, hotkey: 'c', View }

function healthySummary({ members }) {
  const n = [, , 'two', 'three', 'four', 'five', 'six', 'seven'][members.length] ?? members.length, leader = members.find(m => m.leader)
  if (members.length === 1) return `Healthy: ${members[0].name} is up and is the only member.`
  return `Healthy: ${n} of ${n} members are up, and ${leader.name} is the leader.`
}

function View({ params }) {
  const { overview: { data: o, at }, problems, stale } = useApp(), [worst] = problems
  const { data: plots, error } = useData('series', { day: params.range === 'day' }, 5000)
  if (!o) return html`<${Header} name="Cluster" />`
  const marks = o.events.filter(e => e.mark), [last] = o.events, step = worst?.steps[0]
  return html`
    <${Header} name="Cluster" level=${stale ? 'none' : worst?.level ?? 'ok'} sentence=${stale ? `Not updated since ${moment(at)}.` : worst?.sentence ?? healthySummary(o)}
      tools=${plots && html`<${Switch} name="range" value=${params.range} options=${[['', '1 hour'], ['day', '24 hours']]} />`}>
      ${worst ? html`${worst.context} <a href=${link('alarms')}>${problems.length > 1 ? plural(problems.length - 1, 'more problem') : 'All steps'}</a>
        <div class="row next">${step.title}<${Command} text=${step.command} /></div>`
      : last ? html`Last event, <${Time} at=${last.time} />: ${last.text}` : o.revision > 0 && `Revision ${number(o.revision)}.`}<//>
    <section><${Members} o=${o} plots=${plots} /></section>
    ${plots ? html`<${Plots} plots=${plots} marks=${marks} /><${Tiles} o=${o} plots=${plots} marks=${marks} chosen=${params.plot} />`
    : error && html`${o.revision > 0 && html`<${SinceOpened} o=${o} />`}<${Section} title="Requests and latency"><${Failure} error=${error} lacks="keep a history of its metrics" /><//>`}
    ${last && html`<${Section} title="Events" note="last 24 hours, as recorded by the running members"><ul class="list">
      ${o.events.slice(0, 12).map(e => html`<li><span class="t3"><${Time} at=${e.time} /></span>${e.text}</li>`)}</ul><//>`}`
}

function Members({ o, plots }) {
  const quota = Math.max(...o.members.map(m => m.quota)), leader = o.members.find(m => m.leader), { session } = useApp()
  const role = m => !m.answers ? html`<b class="warn">No response</b>` : m.leader ? html`<b>Leader</b>` : m.learner ? 'Learner' : leader || m.seen ? 'Follower' : NONE
  const behind = m => m.leader || !m.seen || !leader?.seen ? NONE : plural(m.behind, 'entry', 'entries')
  const up = m => m.answers ? orNone(m.started, t => duration(o.now - t)) : orNone(m.since, t => 'down ' + duration(o.now - t))
  return html`<${Table} rows=${o.members} look=${m => !m.answers && 'stale'} columns=${[
    { title: 'Member', cell: m => html`<span class="member"><${Status} level=${m.answers ? 'ok' : 'none'} /><b>${m.name}</b><span class="t3 wider">${m.address}</span><span class="narrow t2">${role(m)}</span></span>
      <span class="narrow second label">${m.address}${up(m) !== NONE && ` · ${m.answers ? 'up ' : ''}${up(m)}`}</span>` },
    { title: 'Role', width: 6.5, look: 'wide t2', cell: role },
    { title: 'Behind leader', width: 7, look: 'num wide t2', cell: m => !m.answers && m.behind ? html`<b class="warn">${behind(m)}</b>` : behind(m) },
    { title: 'Term', width: 4, look: 'num wider t2', cell: m => orNone(m.term) },
    plots && { title: 'Disk sync p99', width: 7, look: 'num', cell: m => orNone(m.sync, latency) },
    plots && { width: 9, look: 'wider', cell: m => html`<${Sparkline} values=${plots.sync[m.id]} missing=${!m.answers} />` },
    { title: 'On disk', width: 5.5, look: plots ? 'num wide' : 'num', cell: m => m.seen ? bytes(m.disk) : NONE },
    { title: quota > 0 && 'of ' + bytes(quota), width: 6, look: 'wider', cell: m => m.quota > 0 && html`<${Bar} value=${m.disk} of=${m.quota} />` },
    { title: 'Version', width: 6, look: 'num wider t2', cell: m => orNone(m.version, v => m.keelson ? v : 'etcd ' + v) },
    plots && { title: 'Uptime', width: 6.5, look: session.write ? 'num wider t2' : 'num wide t2', cell: up },
    session.write && o.members.length > 1 && { width: 6, look: 'num wide', cell: m => leader && m.answers && !m.leader && !m.learner &&
      html`<${Opens} dialog=${MoveLeader} label="Make leader" look="link" from=${leader} to=${m} />` },
  ].filter(Boolean)} />`
}

function Plots({ plots, marks }) {
  const s = plots.series, line = (label, color, values) => ({ label, color, values })
  return html`<div class="columns">
    <${Plot} title="Requests per second" plots=${plots} marks=${marks} format=${rate} lines=${[
      line('get', 'ac', s.gets), line('txn', 's2', s.txns), line('put, del', 's3', s.puts?.map((n, i) => n === null ? n : n + s.deletes[i])), line('lease', 's4', s.leases)]} />
    <${Plot} title="Latency" plots=${plots} marks=${marks} format=${latency} least=${0.0003} lines=${[
      line('write p99', 'ac', s.write_p99), line('write p50', 's4', s.write_p50), line('read p99', 's2', s.read_p99)]} /></div>`
}

// seen holds the overviews of the last hour, one for every five seconds.
const seen = new Map()

// SinceOpened plots the status values collected since the page was opened, because etcd keeps no history of them.
function SinceOpened({ o }) {
  const step = 5000, last = Math.floor(o.now / step)
  const plots = useMemo(() => {
    seen.set(last, o).forEach((_, n) => (n > last || n < last - 720) && seen.delete(n))
    const first = Math.min(...seen.keys()), all = Array.from({ length: last - first + 1 }, (_, i) => seen.get(first + i))
    const most = field => all.map(s => s ? Math.max(...s.members.map(m => m[field])) : null)
    const writes = all.map((s, i) => s && all[i - 1] ? Math.max(0, 1000 * (s.revision - all[i - 1].revision) / (s.now - all[i - 1].now)) : null)
    return { from: first * step, step, length: all.length, writes, used: most('in_use'), disk: most('disk') }
  }, [last])
  return html`<div class="columns"><${Plot} title="Writes per second" plots=${plots} format=${rate} lines=${[{ label: 'revisions', color: 'ac', values: plots.writes }]} />
    <${Plot} title="Database size" plots=${plots} format=${bytes} lines=${[{ label: 'in use', color: 'ac', values: plots.used }, { label: 'on disk', color: 's4', values: plots.disk }]} /></div>`
}

function Tiles({ o, plots, marks, chosen }) {
  const now = name => plots.series[name]?.at(-1) ?? null, perSecond = n => n === null ? NONE : bytes(n) + '/s'
  const quota = Math.max(...o.members.map(m => m.quota)), grown = now('keys') - plots.series.keys?.find(n => n !== null)
  const tiles = [
    ['in_use_bytes', 'Database in use', bytes, quota > 0 && `${percent(now('in_use_bytes'), quota)} of ${bytes(quota)}`],
    ['keys', 'Keys', number, `${grown ? (grown > 0 ? '+' : '−') + number(Math.abs(grown)) : 'no change'} in ${duration(plots.length * plots.step)}`],
    ['watchers', 'Watchers', number, `${now('slow_watchers') || 'none'} behind`],
    ['sent_bytes', 'Read by clients', perSecond, perSecond(now('received_bytes')) + ' written'],
  ]
  return html`<section class="tiles">${tiles.map(([name, title, format, remark]) => html`
    <a class="quiet" href=${here({ plot: chosen !== name && name })}><span class="label">${title}</span>
      <p><b>${format(now(name))}</b> <span class="label">${plots.length > 0 && remark}</span></p><${Sparkline} values=${plots.series[name]} /></a>`)}</section>
    ${tiles.map(([name, title, format]) => name === chosen && html`
      <${Plot} key=${name} title=${title} plots=${plots} marks=${marks} format=${format} lines=${[{ color: 'ac', values: plots.series[name] }]} />`)}`
}
