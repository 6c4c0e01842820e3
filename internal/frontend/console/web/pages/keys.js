// The Keys page shows a tree of the keys and the value of the selected key.
import { CopyCommand, Facts, Failure, Header, Key, Notice, Search, Switch, Time, html, useLayoutEffect, useRef, useState } from '../ui.js'
import { go, here, link, refresh, useApp, useData, useKeys } from '../data.js'
import { bytes, etcdctl, lastPart, number, plural } from '../format.js'
import { Code } from '../code.js'
import { Delete, Opens, Put, Undo } from '../change.js'

export default { title: 'Keys', place: 20, hotkey: 'k', View, badge: ({ count }) => count.data && number(count.data.keys) }

const REGISTRY = '/registry/'

// The list shows search results if search or deleted is set, and a tree otherwise. prefix narrows both, and
// namespace narrows the tree.
function View({ params }) {
  const { count: { data: count, error }, session } = useApp(), { key = '', search = '', prefix = '' } = params, deleted = Boolean(params.deleted)
  const searching = Boolean(search) || deleted, namespace = searching || prefix ? '' : params.namespace, narrowed = searching || prefix || namespace
  const kinds = Boolean(namespace) || count?.kubernetes > 0 && !narrowed && (params.view ? params.view === 'kinds' : !key || key.startsWith(REGISTRY))
  const top = useData(!searching && (count || error) && 'tree', { prefix: kinds ? REGISTRY : prefix, kinds, namespace }), { data, asked } = top
  const found = useData(searching && 'search', { text: search, prefix, deleted })
  const [group, setGroup] = useState()
  useLayoutEffect(() => setGroup(), [search, prefix, namespace, deleted, kinds])
  useKeys({ Escape: () => go(here({ key: '' })) })
  const groups = data?.rows.filter(r => r.group) ?? [], largest = !data?.more && groups.length > 1 && groups.reduce((a, b) => b.keys > a.keys ? b : a)
  const sentence = searching ? found.data ? searchSummary(found) : found.error && 'The search failed.'
    : !data ? top.error && 'The keys cannot be listed.'
    : asked.namespace ? html`${data.more ? 'At least ' : ''}${plural(groups.reduce((n, g) => n + g.keys, 0), 'key')} in the namespace <${Key} text=${asked.namespace} max="50" />.`
    : asked.kinds ? `${plural(data.keys, 'key')} of ${data.more ? 'more than ' : ''}${plural(groups.length, 'kind')}.`
    : asked.prefix ? html`${plural(data.keys, 'key starts', 'keys start')} with <${Key} text=${asked.prefix} max="50" />`
    : `${plural(data.keys, 'key')}${count?.restricted ? ` that ${session.user} may read` : ''}.`
  return html`
    <${Header} name=${narrowed ? html`<a href=${link('keys')}>All keys</a>${prefix && html` · <${Key} text=${prefix} />`}` : 'Keys'} sentence=${sentence}
      tools=${html`<${Opens} dialog=${Put} label="New key" path=${group?.path ?? prefix} />
      ${count?.kubernetes > 0 && !narrowed && html`<${Switch} name="view" value=${kinds ? 'kinds' : 'all'} options=${[['kinds', 'Kubernetes'], ['all', 'All keys']]} />`}`}>
      ${largest && html`The largest ${asked.kinds ? 'kind' : 'group'} is <${Key} text=${largest.kind ?? largest.path} max="50" /> with ${plural(largest.keys, 'key')}. `}
      ${found.data?.starting > 0 && html`<a href=${link('keys', { prefix: found.asked.text })}>${plural(found.data.starting, 'key starts', 'keys start')} with it</a>. `}
      ${found.data?.live_only ? 'etcd cannot list deleted keys. ' : searching ? 'Deleted keys are listed until the next compaction. ' : 'Values are read only when you open them. '}
      <button class="link" onClick=${refresh}>Refresh</button> · <a href=${here({ deleted: !deleted && '1', namespace: '', key: '' })}>${deleted ? 'Show all keys' : 'Show only deleted keys'}</a><//>
    <div class="panes ${key ? 'at-object' : 'at-list'}">
      <div class="tree"><${Search} name="search" value=${search} label="Key contains" />
        ${searching ? html`<${Found} key=${JSON.stringify(found.asked)} page=${found} chosen=${key} first />`
        : html`<${Rows} key=${asked?.prefix + asked?.namespace} level=${top} depth=${0} chosen=${key} onGroup=${setGroup} />`}
        ${data?.rows.length === 0 && (narrowed ? html`<${Notice} title="There are no keys here now.">They may have been <a href=${here({ deleted: '1', ...namespace && { namespace: '', search: `/${namespace}/` } })}>deleted recently</a>.<//>`
          : html`<${Notice} title="No keys yet." command="etcdctl put greeting hello">To create one, run:<//>`)}</div>
      <div class="object">${key ? html`<${Value} path=${key} format=${params.format} />`
        : html`<${Group} ...${group ?? (searching ? { keys: found.data?.rows.length } : { path: prefix, keys: data?.keys })} />`}</div>
    </div>`
}

function searchSummary({ data: { rows, next, live_only }, asked: { text, deleted } }) {
  if (deleted && live_only) return 'Deleted keys cannot be listed.'
  const gone = rows.filter(r => r.deleted).length, what = deleted ? 'deleted key' : 'key'
  const amount = rows.length ? (next ? 'At least ' : '') + plural(rows.length, what) : `No ${what}s${next ? ' so far' : ''}`
  if (!text) return amount + '.'
  return html`${amount} ${rows.length === 1 ? 'contains' : 'contain'} “<${Key} text=${text} max="50" />”${gone > 0 && !deleted && `, including ${plural(gone, 'deleted key')}`}.`
}

const FoundLater = ({ request, chosen }) => html`<${Found} page=${useData('search', request)} chosen=${chosen} />`

// Found lists one page of search results, and offers to continue if the search stopped early.
function Found({ page: { data, asked, error }, chosen, first }) {
  const [more, setMore] = useState(false)
  if (!data) return html`<${Failure} error=${error} />`
  const parent = path => path.slice(0, -lastPart(path).length)
  return html`${data.rows.map(({ path, deleted }) => html`<a key=${path} class="item found" href=${here({ key: path })} aria-current=${path === chosen ? 'true' : null}>
      <${Key} text=${lastPart(path)} max="40" />${deleted && html`<span class="label">deleted</span>`}<span class="parent t3"><${Key} text=${parent(path)} max="48" /></span></a>`)}
    ${data.next ? more ? html`<${FoundLater} request=${{ ...asked, from: data.next }} chosen=${chosen} />`
      : html`<${Notice} title="The search stopped early.">It has not examined the keys from <${Key} text=${data.next} max="48" /> on. <button class="link" onClick=${() => setMore(true)}>Continue</button><//>`
    : !data.rows.length && html`<${Notice} title=${first ? 'Nothing found.' : 'Nothing more found.'}>${data.live_only && asked.deleted ? html`The <a href=${link('watch')}>Watch page</a> shows deletions as they happen.`
      : asked.text && 'The search is case-sensitive, and does not look at values.'}<//>`}`
}

const indent = depth => ({ paddingLeft: 0.5 + 1.125 * Math.min(depth, 8) + 'rem' })

const Level = ({ request, ...props }) => html`<${Rows} level=${useData('tree', request)} ...${props} />`

function Rows({ level: { data, asked, error }, ...props }) {
  const [more, setMore] = useState(false)
  if (!data) return html`<${Failure} error=${error} />`
  const name = row => row.kind ?? (row.path.slice(asked.prefix.lastIndexOf('/') + 1).replace(/(.)\/$/, '$1') || '/')
  const rows = asked.kinds ? data.rows.toSorted((a, b) => name(a) < name(b) ? -1 : 1) : data.rows
  return html`${rows.map(row => html`<${row.group ? GroupRow : KeyRow} key=${row.path} row=${row} name=${name(row)} only=${rows.length === 1} ...${props} />`)}
    ${data.more > 0 && (more ? html`<${Level} request=${{ ...asked, from: data.next }} ...${props} />`
      : html`<button class="item link" style=${indent(props.depth + 1)} onClick=${() => setMore(true)}>${asked.namespace ? 'More kinds' : plural(data.more, 'more key')}</button>`)}`
}

function GroupRow({ row, name, only, depth, chosen, onGroup }) {
  const [open, setOpen] = useState(depth < 12 && (only || chosen.startsWith(row.path)))
  useLayoutEffect(() => { depth < 12 && chosen.startsWith(row.path) && setOpen(true) }, [chosen])
  function click() {
    setOpen(!open)
    onGroup(open ? null : row)
    if (chosen && !open) go(here(chosen.startsWith(REGISTRY) ? { key: '' } : { key: '', view: 'all' }))
  }
  return html`<button class="item group" style=${indent(depth)} aria-expanded=${String(open)} onClick=${click}
      onKeyDown=${e => e.key === (open ? 'ArrowLeft' : 'ArrowRight') && click()}><${Key} text=${name} max="60" /><span class="label">${number(row.keys)}</span></button>
    ${open && html`<${Level} request=${{ prefix: row.path }} depth=${depth + 1} chosen=${chosen} onGroup=${onGroup} />`}`
}

function KeyRow({ row, name, depth, chosen }) {
  const item = useRef(), current = row.path === chosen
  useLayoutEffect(() => { current && item.current.scrollIntoView({ block: 'center' }) }, [])
  return html`<a class="item" ref=${item} style=${indent(depth + 1)} href=${here({ key: row.path })} aria-current=${current ? 'true' : null}><${Key} text=${name} max="40" /></a>`
}

const Title = ({ path, children }) => html`<div class="row title"><div><h2><${Key} text=${lastPart(path)} max="60" /></h2>
  <code class="t2"><${Key} text=${path} max="240" /></code></div><span class="row">${children}</span></div>`

const Group = ({ path, keys }) => !keys ? null : !path ? html`<p class="t3">Choose a key to see its value and its history.</p>` : html`
  <${Title} path=${path}><a class="button" href=${link('watch', { prefix: path })}>Watch</a><a class="button" href=${link('space', { prefix: path })}>Space</a>
    <${CopyCommand} text=${etcdctl('get', [path], '--prefix --keys-only')} /><${Opens} dialog=${Delete} label="Delete…" path=${path} prefix /><//>
  <p class="t3">Choose a key to see its value and its history.</p>`

// Hidden offers the parts of a Kubernetes object that are left out.
export const Hidden = ({ value, show }) => html`
  ${value.secret_hidden && html`<p class="left-out">The data of this Secret is hidden · <button class="link" onClick=${() => show('secret')}>show</button></p>`}
  ${value.managed_fields > 0 && ['yaml', 'json'].includes(value.format) && html`
    <p class="left-out">managedFields: ${plural(value.managed_fields, 'entry', 'entries')} hidden · <button class="link" onClick=${() => show('managed')}>show</button></p>`}`

// Missing says what happened to a key that does not exist.
function Missing({ path }) {
  const { data, asked, error } = useData('history', { key: path, limit: 1 }), [last] = data?.versions ?? []
  if (asked?.key !== path) return html`<${Failure} error=${error} />`
  if (!last?.deleted) return html`<${Notice} title="This key does not exist.">If it was deleted, a backup may still have it: <a href=${link('backups')}>check the backups</a>.<//>`
  return html`<${Notice} title=${html`This key was deleted at ${last.time > 0 && html`about <${Time} at=${last.time} />, `}revision ${number(last.revision)}.`}>
    Its <a href=${link('history', { key: path })}>history</a> shows the last value.<//><${Undo} path=${path} revision=${last.revision} />`
}

function Value({ path, format }) {
  const [shown, setShown] = useState({}), [reads, setReads] = useState(0), parts = shown.key === path ? shown : { key: path }
  const { data: v, asked, error, at } = useData('key', { ...parts, format, reads })
  const newest = useData('key', { key: path, no_value: true }, 2000)
  const back = html`<a class="narrow back" href=${here({ key: '' })}>← All keys</a>`
  if (!v) return html`${back}<${Failure} error=${error} />`
  const { key } = asked, now = newest.asked?.key === key && newest.at > at ? newest.data : v, times = now.revision === v.revision ? now : v
  const labels = { yaml: 'YAML', json: 'JSON', text: 'Text', hex: 'Hex' }
  return html`${back}
    <${Title} path=${key}><a class="button" href=${link('history', { key })}>History</a>
      <${CopyCommand} text=${etcdctl('get', [key], v.format === 'yaml' ? '-w yaml' : '')} />
      ${v.editable && html`<${Opens} dialog=${Put} label="Edit…" path=${key} revision=${v.revision} lease=${v.lease} />`}
      ${v.revision > 0 && html`<${Opens} dialog=${Delete} label="Delete…" path=${key} shown=${v.revision} />`}<//>
    ${!v.revision ? html`<${Missing} path=${key} />` : html`
      <${Facts} of=${[...times.changed ? [['Changed', html`about <${Time} at=${times.changed} />`]] : [], ['Revision', number(v.revision)], ['Version', number(v.version)],
        ['Created', times.created ? html`about <${Time} at=${times.created} />` : 'revision ' + number(v.created_revision)], ['Size', bytes(v.bytes)],
        ['Lease', v.lease ? html`<code>${v.lease}</code>` : 'None']]} />
      <div class="row formats"><${Switch} look="tabs" name="format" value=${v.format} options=${v.formats.map(f => [f, labels[f]])} />
        ${now.revision === v.revision ? html`<span class="label">${v.note}</span>`
        : html`<span>${now.revision ? 'A newer version exists.' : 'It was deleted.'} <button class="link" onClick=${() => setReads(reads + 1)}>Show it</button></span>`}</div>
      <${Hidden} value=${v} show=${part => setShown({ ...parts, [part]: true })} />
      ${v.bytes ? html`<${Code} key=${key} text=${v.text} format=${v.format} />` : html`<p class="left-out">The value is empty.</p>`}`}`
}
