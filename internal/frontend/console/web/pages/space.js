// The Space & load page shows what uses the space and which clients cause the load, like etcdctl du, top and slow.
import { Bar, CopyCommand, Facts, Failure, Header, Key, Notice, Section, Status, Switch, Table, Time, html } from '../ui.js'
import { here, link, useApp, useData } from '../data.js'
import { bytes, clock, etcdctl, latency, number, orNone, percent, rate } from '../format.js'

export default { title: 'Space & load', place: 22, hotkey: 's', View }

const size = g => (g.live_bytes ?? 0) + (g.history_bytes ?? 0)
const figure = (title, width, field, format, look = '') => ({ title, width, look: 'num ' + look, sort: row => row[field], cell: row => format(row[field], row) })
const amber = (odd, text) => odd ? html`<b class="warn">${text}</b>` : text

// keysOf returns the address of a row's keys. A deleted key has only its history.
const keysOf = ({ target, keys }) => link(target.key && !keys ? 'history' : 'keys', { ...target, view: !Object.keys(target).length && 'all' })

export function UsageTable({ data: { groups, total, counts_only }, asked: { by, prefix = '' }, limit = 8 }) {
  const what = !counts_only && by || (groups.some(g => g.kind) ? 'kind' : 'prefix'), most = Math.max(...groups.map(counts_only ? g => g.keys : size))
  const name = g => g === total ? 'Total' : html`<a href=${keysOf(g)}><${Key} text=${g.name?.startsWith(prefix) && g.name.slice(prefix.length) || g.name} max="60" /></a>`
  const first = { title: what[0].toUpperCase() + what.slice(1), width: what === 'key' ? 25 : 14, cell: name, sort: g => g.name }
  const breakDown = { width: 6, look: 'num wide', cell: g => g.target?.prefix && g.target.prefix !== prefix && html`<a href=${link('space', { prefix: g.target.prefix })}>Break down</a>` }
  const table = columns => html`<${Table} key=${what + prefix} rows=${groups} total=${total} id=${g => g.name} hint=${g => g.hint} limit=${limit} what=${what} columns=${columns} />`
  if (counts_only) return table([first, figure('Keys', 5.5, 'keys', number), { width: 8, look: 'wide', cell: g => g !== total && html`<${Bar} value=${g.keys} of=${most} />` }, breakDown])
  return table([first,
    figure('Keys', 5.5, 'keys', number, 't2 wide'), figure('Live', 5, 'live_bytes', n => orNone(n, bytes)),
    figure('History', 5, 'history_bytes', (n, g) => amber(g.hint, orNone(n, bytes))),
    { width: 8, look: 'wide', cell: g => html`<${Bar} value=${g.live_bytes} second=${g.history_bytes} of=${most} />` },
    figure('Versions', 5.5, 'versions', number, 't2 wider'), figure('Largest', 5, 'largest_bytes', n => orNone(n, bytes), 't2 wider'), ...by ? [] : [breakDown]])
}

// EtcdSpace is the page for etcd, which reports the size of its database but not the sizes of its keys.
function EtcdSpace({ usage, prefix, loadError }) {
  const { groups: [largest], total, db_size: file = 0, db_size_in_use: used = 0, db_size_quota: quota, unix_ms } = usage.data, unused = Math.max(file - used, 0)
  const member = useApp().overview.data?.members.find(m => m.asked && !m.keelson)
  const most = largest ? html`<${Key} text=${largest.name} max="50" /> ${largest.kind ? 'have' : 'has'} ${percent(largest.keys, total.keys)} of the keys${prefix && ' under this prefix'}.` : 'There are no keys.'
  return html`<${Header} name="Space & load" sentence=${file ? `The database file is ${bytes(file)}, and ${percent(unused, file)} of it is unused.` : most}>${file > 0 && most}<//>
    ${file > 0 && html`<section><${Facts} of=${[['File size', bytes(file)], ['In use', bytes(used)], ['Unused', bytes(unused)],
      ['Quota', quota ? `${bytes(quota)}, ${percent(file, quota)} used` : 'Not reported'], [prefix ? 'Keys under the prefix' : 'Keys', number(total.keys)]]} /></section>`}
    ${member && unused > Math.max(file / 2, 10e6) && html`<${Notice} title="More than half of the file on ${member.name} is unused." command=${etcdctl('defrag --endpoints', [member.url])}>
      etcd reuses this space, but counts it against the quota. To release it, defragment one etcd member at a time; each stops serving while it does so:<//>`}
    <${Section} title="Keys by group" note=${html`${prefix && html`<${Key} text=${prefix} /> (<a href=${here({ prefix: '' })}>all keys</a>), `}counted at ${clock(unix_ms)}; etcd does not report their sizes`}>
      <${Failure} error=${usage.error} /><${UsageTable} ...${usage} /><//>
    ${loadError && html`<${Section} title="Load"><${LoadFailure} error=${loadError} /><//>`}`
}

const LoadFailure = ({ error }) => html`<${Failure} error=${error} lacks="count requests by client or key">
  The <a href=${link('cluster')}>Cluster page</a> plots its total load, and its log lists slow requests as “apply request took too long”.<//>`

// Client shows USER@ADDRESS.
export function Client({ name = '' }) {
  const at = name.lastIndexOf('@')
  return at < 0 ? html`<${Key} text=${name} />` : html`<${Key} text=${name.slice(0, at)} /> <span class="t3">${name.slice(at + 1)}</span>`
}

function Work({ title, rows, load: { seconds, total } }) {
  const perSecond = (n = 0) => bytes(n / seconds), clients = title === 'Client'
  return rows.length > 0 && html`<div class="after"><${Table} rows=${rows} id=${w => w.name} hint=${w => w.hint} limit=${5} what=${title.toLowerCase()} columns=${[
    { title, width: 14, sort: w => w.name, cell: w => clients ? html`<${Client} name=${w.name} />` : html`<${Key} text=${w.name} max="32" />` },
    figure('Requests/s', 5.5, 'requests', (n = 0) => rate(n / seconds), 't2 wide'), figure('Written/s', 5, 'written_bytes', perSecond, 't2 wide'),
    figure('Read/s', 5, 'read_bytes', perSecond, 't2 wide'), figure('CPU', 3.5, 'cpu_us', (n, w) => amber(n && w.hint, percent(Math.min(n ?? 0, total.cpu_us), total.cpu_us))),
    { width: 4.5, look: 'wide', cell: w => html`<${Bar} value=${w.cpu_us} of=${total.cpu_us} />` },
    clients ? figure('Memory', 4.5, 'memory_bytes', n => n ? bytes(n) : orNone(n), 't2 wide') : { width: 4.5, look: 'wide', cell: () => '' },
    ...clients ? [figure('Watchers', 4.5, 'watchers', n => orNone(n), 't2 wider'), figure('Slow', 3, 'slow', n => orNone(n), 't2 wider')] : [{ width: 7.5, look: 'wider', cell: () => '' }]]} /></div>`
}

const slowColumns = [
  { title: 'Request', cell: s => html`<code><${Key} text=${s.request} /></code>` },
  { title: 'Client', width: 11, look: 'wide', cell: s => html`<${Client} name=${s.client} />` },
  figure('Time', 6.5, 'unix_ms', at => html`<${Time} at=${at} />`, 't2 wide'), figure('Duration', 5, 'took_us', (n = 0) => latency(n / 1e6)),
  figure('Response', 5, 'response_bytes', bytes, 't2 wide'), { title: 'Spent on', look: 'wider wraps t2', cell: s => s.spent_on },
]

function View({ params: { prefix = '', by } }) {
  const usage = useData('usage', { prefix, by }, 15000), { data: load, error } = useData('load', {}, 5000), { data: u } = usage, { count } = useApp()
  if (usage.error && usage.error.kind === error?.kind && !u) return html`<${Header} name="Space & load" sentence="Space and load data is unavailable." />
    <${Failure} error=${error} />`
  if (u?.counts_only) return html`<${EtcdSpace} usage=${usage} prefix=${prefix} loadError=${error} />`
  const [largest] = u?.groups ?? [], busy = load?.clients.find(w => w.hint)
  const space = u && (largest ? html`<${Key} text=${largest.name} max="50" /> ${largest.kind ? 'use' : 'uses'} ${percent(size(largest), size(u.total))} of the space${prefix && ' under this prefix'}.` : 'No space is used by keys.')
  return html`
    <${Header} name="Space & load" level=${busy && 'warn'} sentence=${busy ? html`The load from <${Key} text=${busy.name} max="60" /> stands out.` : space}
      tools=${html`<${CopyCommand} text=${etcdctl('du', prefix ? [prefix] : [], { key: '--keys', namespace: '--by namespace' }[by])} />`}>
      ${busy && `This client ${busy.hint}. `}${busy && space} ${u && `${bytes(u.db_size_in_use)}${u.db_size_quota ? ' of ' + bytes(u.db_size_quota) : ''} in use, ${bytes(u.db_size)} on disk.`}<//>
    <${Section} title="Space usage" note=${u && html`${prefix && html`<${Key} text=${prefix} /> (<a href=${here({ prefix: '' })}>all keys</a>), `}counted on ${u.member_name} at ${clock(u.unix_ms)}`}
      tools=${html`<span class="legend bars wide"><span><i />live</span><span><i />history</span></span>
        <${Switch} name="by" value=${by} options=${[['', 'Groups'], ...count.data?.kubernetes ? [['namespace', 'Namespaces']] : [], ['key', 'Largest keys']]} />`}>
      <${Failure} error=${usage.error} />${u && html`<${UsageTable} ...${usage} />`}<//>
    <${Section} title="Load by client and key" note=${load && `last ${number(load.seconds)} seconds on ${load.members.join(', ')}: ${rate((load.total.requests ?? 0) / load.seconds)} requests per second`}>
      <${LoadFailure} error=${error} />${load && html`<${Work} title="Client" rows=${load.clients} load=${load} />
        <${Work} title="Group" rows=${load.groups} load=${load} /><${Work} title="Key" rows=${load.keys} load=${load} />
        ${load.notes?.map(note => html`<p class="after row"><${Status} level="warn" />${note}</p>`)}`}<//>
    ${load && html`<${Section} title="Slow requests" note="longer than --warning-unary-request-duration">
      ${load.slow.length ? html`<${Table} columns=${slowColumns} rows=${load.slow} limit=${10} what="request" />` : html`<p class="t2">None since the members started.</p>`}<//>`}`
}
