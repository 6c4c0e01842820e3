// The Disks page shows the members' free space, and whether their files are intact and encrypted.
import { Bar, Failure, Header, Notice, Section, Table, Time, html } from '../ui.js'
import { link, useApp, useData } from '../data.js'
import { NONE, bytes, duration, latency, number, orNone, percent, plural } from '../format.js'
import { MemberLink } from './member.js'

export default { title: 'Disks', place: 31, hotkey: 'd', View }

const ENCRYPTED = 2, states = ['Off', 'Encrypting', 'Encrypted', 'Decrypting', 'Changing key']

// Members renders a response from /api/status. Each cell function receives one member's result.
const Members = ({ rows, columns }) => html`<${Table} rows=${rows} look=${m => m.error && 'stale'} columns=${[
  { title: 'Member', width: 9, cell: m => html`<b>${m.name}</b>` },
  ...columns.map((c, i) => ({ ...c, cell: m => !m.error ? c.cell(m.answer) : i ? NONE : m.error.kind === 'needs-keelson' ? 'Runs etcd' : 'No response' }))]} />`

function FreeSpace({ o }) {
  const known = m => m.resources?.disk_bytes > 0, used = m => m.resources.disk_bytes - (m.resources.disk_free_bytes ?? 0)
  return o?.members.some(known) && html`<${Section} title="Space" note="the file system that holds each data directory"><${Table} rows=${o.members} look=${m => !m.reported && 'stale'} columns=${[
    { title: 'Member', width: 9, cell: m => html`<${MemberLink} of=${m} />` },
    { title: 'Free', look: 'num', cell: m => known(m) ? bytes(m.resources.disk_free_bytes) : NONE },
    { title: 'Size', look: 'num wide t2', cell: m => orNone(m.resources?.disk_bytes, bytes) },
    { title: 'Used', look: 'num t2', cell: m => known(m) ? percent(used(m), m.resources.disk_bytes) : NONE },
    { look: 'wide', cell: m => known(m) && html`<${Bar} value=${used(m)} of=${m.resources.disk_bytes} />` },
    { title: 'Database', look: 'num wide t2', cell: m => orNone(m.disk, bytes) },
    { title: 'Sync p99', look: 'num t2', cell: m => orNone(m.resources?.sync_p99_us / 1e6, latency) }]} /><//>`
}

// EtcdDisks is the page for an etcd cluster, whose members report only the size of their database files.
function EtcdDisks({ o, error }) {
  const largest = Math.max(...o.members.map(m => m.disk)), unused = m => percent(Math.max(m.disk - m.in_use, 0), m.disk)
  return html`<${Header} name="Disks" sentence=${largest > 0 ? `The ${o.members.length > 1 ? 'largest ' : ''}database file is ${bytes(largest)}.` : 'The sizes of the files are unavailable.'}>
      Each member's page plots how long its disk takes to sync.<//>
    <section><${Table} rows=${o.members} look=${m => !m.reported && 'stale'} columns=${[
      { title: 'Member', cell: m => html`<${MemberLink} of=${m} />` },
      { title: 'File size', look: 'num', cell: m => orNone(m.disk, bytes) },
      { title: 'In use', look: 'num wide t2', cell: m => orNone(m.in_use, bytes) },
      { title: 'Unused', look: 'num t2', cell: m => m.disk > 0 ? unused(m) : NONE },
      { title: 'Quota', look: 'num wide t2', cell: m => orNone(m.quota, bytes) }]} /></section>
    <${Failure} error=${error} lacks="scan its files for damage or encrypt them" command="etcdctl endpoint hashkv --cluster">
      Use an encrypted file system, and check that the members report the same hash for the same revision:<//>`
}

function View() {
  const scrub = useData('status', { method: 'ScrubStatus' }, 5000), encryption = useData('status', { method: 'EncryptionStatus' }, 10000), error = scrub.error ?? encryption.error
  const { overview: { data: o }, problems } = useApp(), worst = problems.find(p => p.kind.startsWith('disk_'))
  if (error?.kind === 'needs-keelson' && o) return html`<${EtcdDisks} o=${o} error=${error} />`
  if (!scrub.data || !encryption.data) return html`<${Header} name="Disks" level=${worst?.level} sentence=${worst?.sentence ?? (error && 'The state of the files is unavailable.')} />
    <${FreeSpace} o=${o} /><${Failure} error=${error} />`
  const damage = scrub.data.flatMap(m => m.answer?.damage?.map(d => ({ ...d, member: m.name })) ?? []).sort((a, b) => b.unix_ms - a.unix_ms)
  const open = damage.filter(d => !d.repair).length, differs = scrub.data.some(m => m.answer?.different)
  const encrypted = encryption.data.filter(m => m.answer?.state === ENCRYPTED).length, used = encryption.data.some(m => m.answer?.state)
  const unchecked = scrub.data.filter(m => !m.answer?.complete_unix_ms).map(m => m.name)
  const [level, sentence] = worst ? [worst.level, worst.sentence]
    : differs ? ['warn', 'The members do not have the same data.']
    : open ? ['warn', `Damage in ${plural(open, 'place')} has not been repaired.`]
    : unchecked.length === scrub.data.length ? ['none', 'The files have not been checked yet.']
    : unchecked.length ? ['none', `There is no complete check of the files on ${new Intl.ListFormat('en-GB').format(unchecked)}.`]
    : ['ok', 'All files have been checked, and no damage remains.']
  return html`
    <${Header} name="Disks" level=${level} sentence=${sentence}>
      ${worst && html`<a href=${link('alarms')}>What to do</a>. `}
      ${encrypted === encryption.data.length ? 'All files are encrypted.' : used ? `Files are known to be encrypted on ${encrypted} of ${plural(encryption.data.length, 'member')}.` : 'The files are not encrypted.'}<//>
    <${Failure} error=${error} />
    <${FreeSpace} o=${o} />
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
