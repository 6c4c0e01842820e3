// The History page lists the versions of a key and shows the difference between any two.
import { CopyCommand, Failure, Header, Key, Notice, Switch, Time, html, useMemo, useRef, useState } from '../ui.js'
import { go, here, link, useApp, useData, useKeys } from '../data.js'
import { duration, etcdctl, lastPart, number, plural } from '../format.js'
import { Difference, compare } from '../code.js'
import { Undo } from '../change.js'
import { Hidden } from './keys.js'

export default { title: 'History', parent: 'keys', View: ({ params }) => html`<${View} key=${params.key} params=${params} />` }

const MOST = 999 // versions

function summary({ versions, more }, now) {
  const [newest] = versions, ago = newest?.time ? ` about ${duration(Math.max(now - newest.time, 5000))} ago` : ''
  if (!newest) return 'has no versions.'
  if (newest.deleted) return `was deleted${ago}.`
  if (versions.length === 1) return `has one version${ago && ', written' + ago}.`
  return `changed ${more ? 'more than ' : ''}${versions.length === 2 ? 'once' : versions.length - 1 + ' times'}${ago && ', most recently' + ago}.`
}

function View({ params }) {
  const { key = '' } = params, limit = Number(params.limit) || 25, { overview } = useApp(), first = useRef()
  const newest = useData('key', { key, no_value: true }, 2000)
  const { data, error } = useData(newest.data && 'history', { key, limit, newest: newest.data?.revision })
  // New versions appear in the list, but do not replace the two that are compared.
  const listed = data?.versions ?? [], seen = useRef(new Map()).current
  listed.forEach(v => seen.set(v.revision, v))
  first.current ??= listed[0]?.revision
  const versions = [...seen.values()].sort((x, y) => y.revision - x.revision)
  const b = seen.get(Number(params.b)) ?? seen.get(first.current), a = seen.get(Number(params.a)) ?? versions[versions.indexOf(b) + 1]
  versions.slice(MOST).forEach(v => v !== a && v !== b && seen.delete(v.revision))
  const change = v => here({ a: '', b: v.revision }), step = by => go(change(versions[versions.indexOf(b) + by] ?? b ?? {}))
  const pair = v => v === b ? change(v) : v.revision > b.revision ? here({ a: (a ?? b).revision, b: v.revision }) : here({ a: v.revision, b: b.revision })
  useKeys({ '[': () => step(1), ']': () => step(-1), Escape: () => go(link('keys', { key })) })
  return html`
    <${Header} name=${html`<a href=${link('keys', { key })}>Keys</a> · <${Key} text=${key} />`}
      sentence=${data && html`<${Key} text=${lastPart(key)} max="50" /> ${summary(data, overview.data?.now ?? Date.now())}`}>
      ${listed.length > 1 && 'Select a version to see what changed, or click its box to compare it with another version.'}
      ${listed[0]?.deleted && html`<${Undo} path=${key} revision=${listed[0].revision} />`}<//>
    <${Failure} error=${newest.error ?? error} />
    ${data && !b && html`<${Notice} title="The cluster has no record of this key.">It never existed, or it was deleted. Keelson shows the history of a deleted key until the next compaction; etcd does not show it at all.<//>`}
    ${data && b && html`<div class="panes stacked"><div class="versions"><p class="t2">${plural(listed.length, 'version')}</p>
      ${listed.map(v => html`<div key=${v.revision} class=${v === a || v === b ? 'chosen' : ''}>
        <a class="box" href=${pair(v)} aria-label="Compare with revision ${v.revision}">${v === b ? 'B' : v === a && 'A'}</a>
        <a class="item" href=${change(v)} aria-current=${v === b ? 'true' : null} title=${v.name}><bdi dir="ltr" class=${v.setting ? 'strong' : ''}>${v.name}</bdi>
          <span class="label">${v.time > 0 && html`about <${Time} at=${v.time} /> · `}revision ${number(v.revision)}</span></a></div>`)}
      ${data.more && limit < MOST && html`<p><a href=${here({ limit: Math.min(3 * limit, MOST) })}>Older versions</a></p>`}
      ${data.compacted && html`<p class="label">Older versions were removed by a compaction. A backup may still have them: <a href=${link('backups')}>check the backups</a>.</p>`}</div>
      <div class="object"><${Comparison} path=${key} a=${a} b=${b} compacted=${data.compacted || data.more} hide=${params.hide} /></div></div>`}`
}

function Comparison({ path, a, b, compacted, hide }) {
  const [shown, setShown] = useState({}), before = a ?? (compacted ? b : { deleted: true })
  const useVersion = v => {
    const at = useMemo(() => v.at, [v.revision, shown]), { data, asked, error } = useData(!v.deleted && 'key', { key: path, at, ...shown })
    return v.deleted ? { text: '' } : error ? { error } : asked?.at === at && asked.secret === shown.secret && asked.managed === shown.managed && data
  }
  const older = useVersion(before), newer = useVersion(b), complete = useRef([{}, {}])
  if (older && newer) complete.current = [older, newer]
  const [from, to] = complete.current, status = /^status:.*\n(?:(?: .*)?\n)*/m, hasStatus = to.format === 'yaml' && status.test(to.text)
  const { lines, changed } = useMemo(() => compare(...[from, to].map(({ text = '' }) => hide && hasStatus ? text.replace(status, '') : text)), [from.text, to.text, hide])
  const error = from.error ?? to.error
  return html`<div class="row title compared"><div>${a && html`<span class="box">A</span>${number(a.revision)}<span class="t3">to</span>`}<span class="box">B</span>${number(b.revision)}
      ${a && 'text' in to && html`<span class="t3">${plural(changed, 'line differs', 'lines differ')}</span>`}</div>
      ${hasStatus && html`<${Switch} name="hide" value=${hide} options=${[['', 'Everything'], ['status', 'Without status']]} />`}
      <${CopyCommand} text=${b.deleted ? etcdctl('undo', [path], `--rev ${b.revision - 1}`) : etcdctl('get', [path], `--rev ${b.at}${to.format === 'yaml' ? ' -w yaml' : ''}`)} /></div>
    ${error ? html`<${Failure} error=${error} />` : html`<${Hidden} value=${b.deleted ? from : to} show=${part => setShown({ ...shown, [part]: true })} />
      <${Difference} key=${b.revision} lines=${lines} />`}`
}
