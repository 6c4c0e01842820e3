// The Alarms page lists the current problems and the steps to fix them.
import { Command, Failure, Header, Section, Status, html, needsAction, withFlags } from '../ui.js'
import { useApp, useData } from '../data.js'
import { bytes, moment } from '../format.js'
import { Plot } from '../plot.js'
import { Compact, Disarm, Opens } from '../change.js'
import { UsageTable } from './space.js'

export default {
  title: 'Alarms', place: 11, hotkey: 'a', View,
  badge: ({ problems }) => problems.some(needsAction) && html`<${Status} level=${problems[0].level} />${problems.filter(needsAction).length}`,
}

const dialogs = { compact: Compact, disarm: Disarm }

// Steps numbers the ordinary steps. A last resort is set apart, so that nobody takes it for the next step. It keeps its
// place, because some steps are safe only after it has been considered.
export const Steps = ({ of, revision }) => html`<ol class="steps">${of.steps.map(s => html`<li class=${s.last_resort ? 'last-resort' : ''}>
  ${s.last_resort && html`<h3><${Status} level="warn" />Last resort</h3>`}<p><b>${withFlags(s.title)}</b> <span class="t2">${withFlags(s.text)}</span></p>
  <${Command} text=${s.command}>${dialogs[s.action] && html`<${Opens} dialog=${dialogs[s.action]} label="Run…" revision=${revision} />`}<//></li>`)}</ol>`

export const Problems = ({ of, revision }) => html`<ul class="list">${of.map(p => html`<li key=${p.kind + p.members}><${Status} level=${p.level} />
  <details><summary>${p.sentence}<span>What to do</span></summary><p class="t2">${p.context}</p><${Steps} of=${p} revision=${revision} /></details></li>`)}</ul>`

function View() {
  const { overview: { data: o, at }, problems, stale } = useApp(), worst = problems.find(needsAction), others = problems.filter(p => p !== worst)
  const space = ['quota_full', 'quota_nearly_full', 'disk_full'].includes(worst?.kind), range = o?.members.some(m => m.uptime > 3600000) ? '24h' : ''
  const usage = useData(space && 'usage', {}, 15000), plots = useData(space && 'series', { range }, 5000).data
  if (!o) return html`<${Header} name="Alarms" />`
  const serving = o.members.filter(m => m.state === 'serving').length, leader = o.members.find(m => m.leader)
  const facts = [{ name: 'Members', text: `${serving} of ${o.members.length} serving; ${leader ? leader.name + ' is the leader' : 'there is no leader'}` }, ...o.facts]
  return html`
    <${Header} name="Alarms" level=${stale ? 'none' : worst?.level ?? 'ok'} sentence=${stale ? `Not updated since ${moment(at)}.` : worst?.sentence ?? 'No alarms. No action is needed.'}>
      ${stale ? `At that time: ${o.summary}` : worst ? worst.context : o.summary}<//>
    ${worst?.steps.length > 0 && html`<div class="columns">
      <${Section} title="How to fix it" note=${worst.steps.some(s => /^etcdctl/.test(s.command)) && 'add your usual --endpoints and credentials'}><${Steps} of=${worst} revision=${o.revision} /><//>
      ${plots && html`<${Plot} title="Database size" plots=${plots} format=${bytes} unclipped limit=${worst.kind === 'disk_full' ? 0 : Math.max(...o.members.map(m => m.quota))}
        lines=${[{ label: 'in use', color: 'ac', values: plots.series.in_use_bytes }, { label: 'on disk', color: 's4', values: plots.series.disk_bytes }]} />`}</div>`}
    ${others.length > 0 && html`<${Section} title=${worst ? 'Other problems' : 'Notes'}><${Problems} of=${others} revision=${o.revision} /><//>`}
    ${space && html`<${Section} title="Space usage"><${Failure} error=${usage.error} lacks="count its keys by group" />${usage.data && html`<${UsageTable} ...${usage} limit=${5} />`}<//>`}
    <${Section} title="Status" note="as in etcdctl cluster status"><ul class="list aspects">${facts.map(f => html`<li key=${f.name}><span class="t3">${f.name}</span>${f.text}</li>`)}</ul><//>`
}
