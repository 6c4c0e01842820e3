// The Leases page lists the leases that expire next, with their keys.
import { Bar, CopyCommand, Failure, Header, KeyLink, Notice, Table, html } from '../ui.js'
import { here, useData } from '../data.js'
import { duration, number, orNone, plural } from '../format.js'

export default { title: 'Leases', place: 23, hotkey: 'l', View }

const columns = [
  { title: 'Lease', width: 9.5, cell: l => html`<code>${l.id}</code>`, sort: l => l.id },
  { title: 'Expires in', width: 5.5, look: 'num', cell: l => duration(1000 * l.left), sort: l => l.left },
  { width: 7, look: 'wider', cell: l => html`<${Bar} value=${l.left} of=${l.granted} />` },
  { title: 'Granted TTL', width: 6, look: 'num wide t2', cell: l => duration(1000 * l.granted), sort: l => l.granted },
  { title: 'Keys', width: 4.5, look: 'num t2', cell: l => orNone(l.keys), sort: l => l.keys },
  { look: 'wide apart', cell: l => html`${l.first.map(k => html`<p><${KeyLink} of=${k} /></p>`)}${l.keys > l.first.length && html`<p class="t3">and ${number(l.keys - l.first.length)} more</p>`}` },
]

function View({ params }) {
  const limit = Math.max(Number(params.limit) || 0, 40), { data, error } = useData('leases', { limit }, 250 * limit), next = data?.leases[0]
  return html`
    <${Header} name="Leases" tools=${html`<${CopyCommand} text="etcdctl lease list" />`}
      sentence=${data ? (next ? plural(data.count, 'lease') + '.' : 'No leases.') : error && 'The leases cannot be listed.'}>
      ${next && `Unless it is renewed, the next lease expires in ${duration(1000 * next.left)} and its keys are deleted.`}
      ${error?.kind === 'denied' && 'Listing leases requires permission to read all keys attached to them.'}<//>
    <${Failure} error=${error} />
    ${next ? html`<section><${Table} columns=${columns} rows=${data.leases} id=${l => l.id} />
      ${data.count > limit && limit < 1000 && html`<p class="after"><a href=${here({ limit: 5 * limit })}>${plural(data.count - data.leases.length, 'more lease')}</a></p>`}</section>`
    : data && html`<${Notice} title="A lease deletes its keys when its client stops renewing it." command="etcdctl lease grant 60">Locks and service discovery rely on leases. To create a one-minute lease, run:<//>`}`
}
