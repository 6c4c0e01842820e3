// The Backups page shows what can be restored and the commands to do so. The console itself never restores.
import { Command, CopyCommand, Facts, Failure, Header, Notice, Section, Time, html, useState } from '../ui.js'
import { useData } from '../data.js'
import { bytes, etcdctl, moment, number, orNone, plural, utc } from '../format.js'

export default { title: 'Backups', place: 30, hotkey: 'b', View }

function View() {
  const { data: b, error } = useData('backups', {}, 30000)
  if (error?.kind === 'off') return html`<${Header} name="Backups" sentence="No automatic backups.">Snapshots that you save manually are not listed here.<//>
    <${Notice} title="Automatic backups can restore any point in the last 7 days." command="--backup-url=file:///backup/etcd">To enable them, start all members with this flag. It also accepts s3://BUCKET/PATH.<//>`
  if (!b) return html`<${Header} name="Backups" sentence=${error && (error.kind === 'needs-keelson' ? 'No automatic backups.' : 'The backup status is unavailable.')} />
    <${Failure} error=${error} lacks="make automatic backups" command="etcdctl snapshot save backup.db">Save a snapshot regularly, for example from a cron job, and keep it on another machine:<//>`
  const gaps = b.gaps ?? [], problems = b.problems ?? [], restorable = b.oldest_unix_ms > 0 && b.log_unix_ms > 0
  return html`
    <${Header} name="Backups" level=${problems.length || b.removal_error || !restorable ? 'warn' : 'ok'} tools=${html`<${CopyCommand} text="etcdctl backup status" />`}
      sentence=${b.error ? 'Backups cannot be written.' : !restorable ? 'Nothing can be restored yet.' : problems.length > gaps.length ? 'A restore may fail or be incomplete.'
        : `You can restore to any point since ${moment(b.oldest_unix_ms)}${gaps.length ? ', except for ' + plural(gaps.length, 'gap') : ''}.`}>
      Stored in <code>${b.url}</code>, ${b.recipients ? 'encrypted and signed' : 'not encrypted'}.<//>
    <${Failure} error=${error} />
    ${problems.length > 0 && html`<${Notice} level="warn" title="The backups have ${plural(problems.length, 'problem')}." command="etcdctl backup check">${problems.join('; ')}<//>`}
    ${b.removal_error && html`<${Notice} title="Old backups cannot be removed." command="etcdctl backup check">${b.removal_error}<//>`}
    ${b.notes && html`<${Notice} title="Before you restore">${b.notes.join('; ')}<//>`}
    ${restorable && html`<section><${Facts} of=${[
      ['Generation', html`<code>${b.generation}</code>`], ['Latest restore point', html`<code>${b.latest}</code>`],
      ['Changes saved through', html`<${Time} at=${b.log_unix_ms} />, revision ${number(b.log_revision)}`],
      ['Last full backup', html`<${Time} at=${b.base_unix_ms} />, ${bytes(b.base_bytes)}`], ['Verified', orNone(b.verified, v => v.join(', '))],
      ['Next full backup', html`<${Time} at=${b.next_base_unix_ms} />`]]} /></section>
      <${Timeline} b=${b} gaps=${gaps} />`}`
}

function Timeline({ b, gaps }) {
  const from = Math.ceil(b.oldest_unix_ms / 1000) * 1000, to = Math.max(from, Math.floor(b.log_unix_ms / 1000) * 1000)
  const [chosen, choose] = useState(Infinity), at = Math.max(from, Math.min(chosen, to)), share = ms => 100 * ms / (to - from || 1) + '%'
  const gap = gaps.find(g => g.from_unix_ms < at && at < g.to_unix_ms)
  const identity = b.recipients ? ' --identity RESTORE-KEY' : '', time = '--at ' + utc(at)
  return html`<${Section} title="Choose a point in time" note=${gaps.length > 0 && 'hatched periods cannot be restored'}>
      <div class="timeline">${gaps.map(g => html`<i style=${{ left: share(g.from_unix_ms - from), width: share(g.to_unix_ms - g.from_unix_ms) }} />`)}
        <input type="range" aria-label="Point in time" aria-valuetext=${moment(at)} min=${from} max=${to} step="1000" value=${at} onInput=${e => choose(Number(e.target.value))} /></div>
      <div class="row ends label"><${Time} at=${from} /><${Time} at=${to} /></div><//>
    ${gap ? html`<${Notice} level="warn" title="This time falls in a gap in the backups.">Choose a time before ${moment(gap.from_unix_ms)} or after ${moment(gap.to_unix_ms)}.<//>`
    : html`<${Section} title="Restore to ${moment(at)}" note="both commands show a preview first"><ul class="steps">
      <li><p><b>Restore some keys into the running cluster.</b> <span class="t2">Replace PREFIX with their prefix.</span></p>
        <${Command} text=${etcdctl('undo', [], (at === to ? '--from ' + b.latest : time) + identity + ' --prefix PREFIX')} /></li>
      <li><p><b>Restore everything as a new cluster.</b> <span class="t2">After the preview, run the command on each machine with that member's flags in place of <span class="flag">--dry-run</span>.</span></p>
        <${Command} text=${etcdctl('backup restore', [b.url], (at === to ? b.latest : `${b.generation} ${time}`) + identity + ' --dry-run').replace('etcdctl', 'etcdutl')} /></li></ul><//>`}`
}
