// The Disks page shows whether the members' files are intact and encrypted.
import { Failure, Header, Notice, Section, Table, Time, html } from '../ui.js'
import { useData } from '../data.js'
import { NONE, bytes, duration, number, orNone, plural } from '../format.js'

export default { title: 'Disks', place: 31, hotkey: 'd', View }

const ENCRYPTED = 2, states = ['Off', 'Encrypting', 'Encrypted', 'Decrypting', 'Changing key']

// Members renders a response from /api/status. Each cell function receives one member's result.
const Members = ({ rows, columns }) => html`<${Table} rows=${rows} look=${m => m.error && 'stale'} columns=${[
  { title: 'Member', width: 9, cell: m => html`<b>${m.name}</b>` },
  ...columns.map((c, i) => ({ ...c, cell: m => !m.error ? c.cell(m.answer) : i ? NONE : m.error.kind === 'needs-keelson' ? 'Runs etcd' : 'No response' }))]} />`

function View() {
  const scrub = useData('status', { method: 'ScrubStatus' }, 5000), encryption = useData('status', { method: 'EncryptionStatus' }, 10000), error = scrub.error ?? encryption.error
  if (!scrub.data || !encryption.data) return html`<${Header} name="Disks" sentence=${error && 'The disk status is unavailable.'} /><${Failure} error=${error} lacks="check or encrypt its files" />`
  const damage = scrub.data.flatMap(m => m.answer?.damage?.map(d => ({ ...d, member: m.name })) ?? []).sort((a, b) => b.unix_ms - a.unix_ms)
  const open = damage.filter(d => !d.repair).length, differs = scrub.data.some(m => m.answer?.different)
  const encrypted = encryption.data.filter(m => m.answer?.state === ENCRYPTED).length, used = encryption.data.some(m => m.answer?.state)
  return html`
    <${Header} name="Disks" level=${open || differs ? 'warn' : 'ok'}
      sentence=${differs ? 'The members do not have the same data.' : open ? `Damage in ${plural(open, 'place')} has not been repaired.` : 'No unrepaired damage has been found.'}>
      ${encrypted === encryption.data.length ? 'All files are encrypted.' : used ? `Files are known to be encrypted on ${encrypted} of ${plural(encryption.data.length, 'member')}.` : 'The files are not encrypted.'}<//>
    <${Failure} error=${error} />
    <${Section} title="Checks" note="members periodically verify their files and compare their data"><${Members} rows=${scrub.data} columns=${[
      { title: 'Last full scan', cell: s => s.reading ? `Scanning, ${number(s.percent)} %` : s.complete_unix_ms ? html`<${Time} at=${s.complete_unix_ms} />` : 'Not yet' },
      { title: 'Next scan', look: 'wide t2', cell: s => html`<${Time} at=${s.next_unix_ms} />` },
      { title: 'Last matched', cell: s => s.different ? html`<b class="warn">Differs from ${s.different.length}</b>` : html`<${Time} at=${s.equal_unix_ms} />` },
      { title: 'Damage found', look: 'num wide t2', cell: s => orNone(s.damage?.length) }]} /><//>
    ${damage.length > 0 && html`<${Section} title="Damage"><${Table} rows=${damage} limit=${10} columns=${[
      { title: 'Member', width: 9, cell: d => d.member }, { title: 'Found', width: 7, look: 'wide t2', cell: d => html`<${Time} at=${d.unix_ms} />` },
      { title: 'Location', look: 'wraps wide', cell: d => html`<code>${d.file}</code>, byte ${number(d.offset)}: ${d.reason}` },
      { title: 'Repair', look: 'wraps', cell: d => d.repair ?? html`<b class="warn">Not repaired</b>` }]} /><//>`}
    <${Section} title="Encryption at rest">${used ? html`<${Members} rows=${encryption.data} columns=${[
      { title: 'State', cell: e => states[e.state ?? 0] },
      { title: 'Key', look: 'wraps', cell: e => e.source_error ? html`<b class="warn">${e.source_error}</b>` : orNone(e.source, s => html`${s} <code class="t2">${e.key_id}</code>`) },
      { title: 'Data key age', look: 'wide t2', cell: e => e.data_keys ? duration(1000 * (e.newest_data_key_seconds ?? 0)) : NONE },
      { title: 'Left to convert', look: 'num wide t2', cell: e => orNone(e.outdated_bytes, bytes) }]} />`
    : html`<${Notice} command="--encryption-key=file:/etc/keelson/key">Anyone with a copy of a disk can read all keys and values. To encrypt them, create a key with <code>etcdutl encryption keygen</code> and start each member with this flag:<//>`}<//>`
}
