// The Limits page shows which clients are queued or rejected, and why.
import { CopyCommand, Failure, Header, Key, Notice, Section, Table, html, withFlags } from '../ui.js'
import { useData } from '../data.js'
import { bytes, latency, number, orNone, plural } from '../format.js'
import { Client } from './space.js'

export default { title: 'Limits', place: 33, hotkey: 'i', View }

const allows = l => [
  l.requests_per_second && `${number(l.requests_per_second)} requests/s`, l.written_bytes_per_second && `${bytes(l.written_bytes_per_second)}/s written`,
  l.max_watchers && `${number(l.max_watchers)} watchers (${number(l.watchers)} now)`, l.max_size_bytes && `${bytes(l.max_size_bytes)} (${bytes(l.size_bytes)} now)`,
  l.priority && `priority ${l.priority}`,
].filter(Boolean).join(', ')

const member = { title: 'Member', width: 7, look: 'wide t2', cell: row => row.member }
const refused = { title: 'Rejected', width: 5, look: 'num', cell: row => orNone(row.refused, n => html`<b class="warn">${number(n)}</b>`) }

function View() {
  const { data, error } = useData('status', { method: 'Admission' }, 5000)
  if (!data) return html`<${Header} name="Limits" sentence=${error && (error.kind === 'needs-keelson' ? 'All clients share the same limits.' : 'Queues and limits are unavailable.')} />
    <${Failure} error=${error} lacks="queue or limit requests by client">${withFlags('It limits the size of each request with --max-request-bytes and --max-txn-ops, and the size of the database with --quota-backend-bytes.')}<//>`
  const ofAll = field => data.flatMap(m => m.answer?.[field]?.map(row => ({ ...row, member: m.name })) ?? [])
  const clients = ofAll('clients').filter(c => c.queued || c.refused || c.wait_p99_us), limits = ofAll('limits'), broken = data.find(m => m.answer?.limits_error)
  const sum = field => clients.reduce((n, c) => n + (c[field] ?? 0), 0)
  return html`
    <${Header} name="Limits" level=${broken || sum('refused') ? 'warn' : 'ok'} tools=${html`<${CopyCommand} text="etcdctl top --waiting" />`}
      sentence=${broken ? `${broken.name} cannot load its updated limits file.` : sum('refused') ? `${plural(sum('refused'), 'request was', 'requests were')} rejected in the last minute.`
        : `${sum('queued') ? plural(sum('queued'), 'request is waiting', 'requests are waiting') : 'No requests are waiting'}, and none are being rejected.`}>
      ${broken?.answer.limits_error ?? (data.some(m => m.answer?.fair_queueing) ? 'When a member is overloaded, it serves its clients in turn.' : 'Fair queueing is off.')}<//>
    <${Failure} error=${error} />
    ${clients.length > 0 && html`<${Section} title="Waiting clients" note="last minute"><${Table} rows=${clients} id=${c => c.member + c.name} limit=${10} what="client" hint=${c => c.refusals?.[0].text} columns=${[
      { title: 'Client', width: 14, cell: c => html`<${Client} name=${c.name} />` }, member, { title: 'Queued', width: 5, look: 'num wide', cell: c => orNone(c.queued) },
      { title: 'Wait p99', width: 6, look: 'num', cell: c => orNone(c.wait_p99_us, us => latency(us / 1e6)) }, refused]} /><//>`}
    <${Section} title="Active limits" note="each member enforces them separately">${limits.length ? html`<${Table} rows=${limits} limit=${30} what="limit" columns=${[
      { title: 'Name', width: 14, cell: l => html`<b>${l.name}</b>` }, member, { title: 'Applies to', look: 'wide', cell: l => html`<code><${Key} text=${l.match} /></code>` },
      { title: 'Allows', look: 'wraps', cell: allows }, refused]} />`
    : html`<${Notice} command="--limits-file=/etc/keelson/limits.yaml">No limits are set. A limits file can cap the requests, watchers and storage of a user, an address or a prefix:<//>`}<//>`
}
