// The Alarms page lists the current problems and the steps to fix them.
import { Command, Failure, Header, Section, Status, html, withFlags } from '../ui.js'
import { useApp, useData } from '../data.js'
import { bytes, moment } from '../format.js'
import { Plot } from '../plot.js'
import { Compact, Disarm, Opens } from '../change.js'
import { UsageTable } from './space.js'

export default {
  title: 'Alarms', place: 11, hotkey: 'a', View,
  badge: ({ problems }) => problems.length > 0 && html`<${Status} level=${problems[0].level} />${problems.length}`,
}

const Steps = ({ of, revision }) => html`<ol class="steps">${of.steps.map(s => html`<li><p><b>${s.title}</b> <span class="t2">${withFlags(s.text)}</span></p>
  <${Command} text=${s.command}>${s.action && html`<${Opens} dialog=${{ compact: Compact, disarm: Disarm }[s.action]} label="Run…" revision=${revision} />`}<//></li>`)}</ol>`

// passed describes the overview's checks that found no problem.
function passed({ members, problems }) {
  const known = members.every(m => m.seen) && !problems.length
  return [
    members.every(m => m.answers) && 'All members are responding.',
    members.some(m => m.leader) && 'The cluster has a leader.',
    known && 'No alarms are active, and no member is far behind.',
    known && members.every(m => m.quota) && 'The database is less than 80 % full.',
    known && members.every(m => m.keelson) && 'No disk is full or slow, and no certificate is about to expire.',
  ].filter(Boolean)
}

function View() {
  const { overview: { data: o, at }, checks, problems: [worst, ...others], stale } = useApp()
  const day = o?.members.some(m => m.started && o.now - m.started > 3600000)
  const usage = useData(worst?.space && 'usage', {}, 15000), plots = useData(worst?.space && 'series', { day }, 5000).data
  if (!o) return html`<${Header} name="Alarms" />`
  return html`
    <${Header} name="Alarms" level=${stale ? 'none' : worst?.level ?? 'ok'} sentence=${stale ? `Not updated since ${moment(at)}.` : worst?.sentence ?? 'No alarms. No action is needed.'}>
      ${worst ? worst.context : 'Any problems will appear here, along with the commands to fix them.'}<//>
    ${worst && html`<div class="columns"><${Section} title="How to fix it" note="add your usual --endpoints and credentials"><${Steps} of=${worst} revision=${o.revision} /><//>
      ${plots && html`<${Plot} title="Database size" plots=${plots} format=${bytes} limit=${Math.max(...o.members.map(m => m.quota))}
        lines=${[{ label: 'in use', color: 'ac', values: plots.series.in_use_bytes }, { label: 'on disk', color: 's4', values: plots.series.disk_bytes }]} />`}</div>`}
    ${worst?.space && html`<${Section} title="Space usage"><${Failure} error=${usage.error} lacks="count its keys by group" />${usage.data && html`<${UsageTable} ...${usage} limit=${5} />`}<//>`}
    <${Section} title=${worst ? 'Other checks' : 'Checks'}><ul class="list">
      ${others.map(p => html`<li key=${p.short}><${Status} level=${p.level} /><details><summary>${p.sentence}<span>What to do</span></summary>
        <p class="t2">${p.context}</p><${Steps} of=${p} revision=${o.revision} /></details></li>`)}
      ${[...passed(o), ...checks.data?.passed ?? []].map(text => html`<li key=${text}><${Status} level="ok" />${text}</li>`)}</ul><//>`
}
