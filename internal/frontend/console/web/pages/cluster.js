// The Cluster page shows the health of the cluster, its members, and recent load and events.
import { Bar, Command, Failure, Header, Section, Status, Table, Time, html, needsAction, useMemo } from '../ui.js'
import { here, link, useApp, useData } from '../data.js'
import { NONE, bytes, duration, latency, moment, number, orNone, percent, plural, rate } from '../format.js'
import { Plot, Ranges, Sparkline } from '../plot.js'
import { Failed, Latency, MemberLink, Requests, lagOf, levelOf, roleOf, versionOf } from './member.js'
import { MoveLeader, Opens } from '../change.js'

export default { title: 'Cluster', place: 10, hotkey: 'c', View }

function View({ params }) {
  const { overview: { data: o, at }, problems, stale } = useApp(), [worst, ...more] = problems.filter(needsAction)
  const { data: plots, error } = useData('series', { range: params.range }, 5000)
  if (!o) return html`<${Header} name="Cluster" />`
  const marks = o.events.filter(e => e.mark), [last] = o.events, step = worst?.steps.find(s => !s.last_resort)
  return html`
    <${Header} name="Cluster" level=${stale ? 'none' : worst?.level ?? 'ok'} sentence=${stale ? `Not updated since ${moment(at)}.` : o.summary}
      tools=${plots && html`<${Ranges} value=${params.range} />`}>
      ${stale ? `At that time: ${o.summary}`
      : worst ? html`${worst.context} <a href=${link('alarms')}>${more.length ? plural(more.length, 'more problem') : 'All steps'}</a>
        ${step && html`<div class="row next"><b>${step.title}</b><${Command} text=${step.command} /></div>`}`
      : problems.length ? html`${problems[0].sentence} <a href=${link('alarms')}>Details</a>`
      : last ? html`Last event, <${Time} at=${last.time} />: ${last.text}` : o.revision > 0 && `Revision ${number(o.revision)}.`}<//>
    <section><${Members} o=${o} plots=${plots} range=${params.range} /></section>
    ${plots ? html`<${Plots} plots=${plots} marks=${marks} /><${Tiles} o=${o} plots=${plots} marks=${marks} chosen=${params.plot} />`
    : error && html`${o.revision > 0 && html`<${SinceOpened} o=${o} />`}<${Section} title="Requests and latency"><${Failure} error=${error} lacks="keep a history of its metrics" /><//>`}
    ${last && html`<${Section} title="Events" note="last 7 days, as recorded by the running members"><ul class="list">
      ${o.events.slice(0, 12).map(e => html`<li><span class="t3"><${Time} at=${e.time} /></span>${e.text}</li>`)}</ul><//>`}`
}

function Members({ o, plots, range }) {
  const quota = Math.max(...o.members.map(m => m.quota)), leader = o.members.find(m => m.leader), { session } = useApp()
  const timed = o.members.some(m => m.keelson)
  const role = m => m.state !== 'serving' ? html`<b class="warn">${roleOf(m)}</b>` : m.leader ? html`<b>Leader</b>` : roleOf(m)
  const up = m => m.silent ? 'silent ' + duration(m.silent) : orNone(m.uptime, duration)
  return html`<${Table} rows=${o.members} look=${m => !m.reported && 'stale'} columns=${[
    { title: 'Member', cell: m => html`<span class="member"><${Status} level=${levelOf(m, o)} /><${MemberLink} of=${m} range=${range} /><span class="t3 wider">${m.address}</span><span class="narrow t2">${role(m)}</span></span>
      <span class="narrow second label">${m.address}${up(m) !== NONE && ` · ${m.silent ? '' : 'up '}${up(m)}`}</span>` },
    { title: 'Role', width: 6.5, look: 'wide t2', cell: role },
    { title: 'Behind leader', width: 7, look: 'num wide t2', cell: m => !m.reported && m.behind ? html`<b class="warn">${lagOf(m)}</b>` : lagOf(m) },
    { title: 'Term', width: 4, look: 'num wider t2', cell: m => orNone(m.term) },
    timed && { title: 'Disk sync p99', width: 7, look: 'num', cell: m => orNone(m.resources?.sync_p99_us / 1e6, latency) },
    plots && { width: 9, look: 'wider', cell: m => html`<${Sparkline} values=${m.reported ? plots.sync[m.id] : []} silent=${m.silent / (plots.length * plots.step)} />` },
    { title: 'On disk', width: 5.5, look: timed ? 'num wide' : 'num', cell: m => m.reported ? bytes(m.disk) : NONE },
    { title: quota > 0 && 'of ' + bytes(quota), width: 6, look: 'wider', cell: m => m.quota > 0 && html`<${Bar} value=${m.disk} of=${m.quota} />` },
    { title: 'Version', width: 6, look: 'num wider t2', cell: m => orNone(versionOf(m), String) },
    timed && { title: 'Uptime', width: 6.5, look: session.write ? 'num wider t2' : 'num wide t2', cell: up },
    session.write && o.members.length > 1 && { width: 6, look: 'num wide', cell: m => leader && m.state === 'serving' && !m.leader && !m.learner &&
      html`<${Opens} dialog=${MoveLeader} label="Make leader" look="link" from=${leader} to=${m} />` },
  ].filter(Boolean)} />`
}

const Plots = props => html`<div class="columns"><${Requests} ...${props} /><${Latency} ...${props} /></div>
  ${props.plots.series.failed_unavailable && html`<div class="low"><${Failed} ...${props} /></div>`}`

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
