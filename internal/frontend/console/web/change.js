// Dialogs that change the cluster. Each shows the equivalent command first, and how to undo the change afterward.
import { Command, Dialog, Failure, Key, Notice, html, useEffect, useMemo, useState } from './ui.js'
import { ask, refresh, useApp } from './data.js'
import { etcdctl, lastPart, number, plural } from './format.js'
import { Difference, compare } from './code.js'

// Opens is a button that opens a dialog, if the console may write. The dialog keeps the props it was opened with.
export function Opens({ dialog, label, look, ...props }) {
  const { session, open } = useApp()
  return session.write ? html`<button class=${look} onClick=${() => open(html`<${dialog} ...${props} close=${() => open(null)} />`)}>${label}</button>` : null
}

// Change asks for confirmation before it sends a request. done renders the response.
export function Change({ title, verb, leave = 'Cancel', danger, ready = true, path, request, command, done, close, children, last }) {
  const [{ busy, answer, error }, setState] = useState({})
  async function submit() {
    if (!ready || busy) return
    setState({ busy: true })
    setState(await ask(path, request).then(answer => ({ answer }), error => ({ error })))
    refresh()
  }
  if (answer) return html`<${Dialog} key="done" title="Done" close=${close}>${done(answer)}
    <div class="buttons"><button type="button" class="leave" onClick=${close}>Close</button></div><//>`
  return html`<${Dialog} title=${title} close=${close} submit=${submit}>${children}<${Command} text=${command} />${last}<${Failure} error=${error} />
    ${['gone', 'unavailable'].includes(error?.kind) && html`<p>The change may still have been applied.</p>`}
    <div class="buttons"><button type="button" class="leave" onClick=${close}>${leave}</button>
      <button class=${danger ? 'danger' : 'primary'} disabled=${!ready || busy}>${verb}</button></div><//>`
}

const undo = (what, answer, key, flag) => html`<${Notice} level="ok" title="${what} at revision ${number(answer.revision)}."
  command=${etcdctl('undo', [key], `${flag} --rev ${answer.revision - 1}`.trim())}>You can undo it until the next compaction.<//>`

// Delete deletes the keys with a prefix, or one key if it still has the revision that was shown.
export function Delete({ path, prefix, shown, close }) {
  const [{ count, first, revision, error }, setPreview] = useState({}), [typed, setTyped] = useState('')
  const keys = { key: path, prefix }, flag = prefix ? '--prefix' : ''
  useEffect(() => { ask('preview', keys).then(setPreview, error => setPreview({ error })) }, [])
  if (!count) return html`<${Dialog} title=${error ? 'Nothing was deleted' : first ? 'There is nothing to delete' : 'Counting the keys'} close=${close}>
    <${Failure} error=${error} /><div class="buttons"><button type="button" class="leave" onClick=${close}>Close</button></div><//>`
  return html`<${Change} title="Delete ${plural(count, 'key')}?" verb="Delete ${plural(count, 'key')}" leave=${count === 1 ? 'Keep it' : 'Keep them'} danger close=${close}
    path="delete" request=${{ ...keys, revision: shown ?? revision }} ready=${typed.replaceAll(',', '').trim() === String(count)} command=${etcdctl('del', [path], flag)}
    done=${answer => undo(plural(answer.deleted, 'key') + ' deleted', answer, path, flag)}
    last=${html`<p>You can undo this until the next compaction.</p>
      <label class="row">Type ${count} to confirm<input size="8" inputmode="numeric" onInput=${e => setTyped(e.target.value)} /></label>`}>
    <p>${prefix ? 'All keys that start with ' : 'The key '}<code><${Key} text=${path} /></code>.
      ${path.startsWith('/registry/') && ' Kubernetes will react to the deletion, but its checks and finalizers are bypassed.'}</p>
    ${prefix && html`<div class="examples">${first.map((k, i) => html`${i > 0 && ', '}<${Key} text=${k.key.slice(path.lastIndexOf('/') + 1)} max="40" />`)}
      ${count > first.length && html`<span class="t3"> and ${number(count - first.length)} more</span>`}</div>`}<//>`
}

// Put edits a key, provided that it is still at the given revision. Without a revision, Put creates a key.
export function Put({ path = '', revision = 0, lease, close }) {
  const [key, setKey] = useState(path), [old, setOld] = useState(revision ? {} : { text: '' }), [edited, setEdited] = useState()
  useEffect(() => { revision && ask('key', { key, format: 'text', secret: true }).then(setOld, error => setOld({ error })) }, [])
  const value = edited ?? old.text ?? '', { lines, changed } = useMemo(() => compare(old.text, value), [old, value])
  const word = value.replace(/[\\\n\t]/g, c => '\\x' + c.charCodeAt(0).toString(16).padStart(2, '0'))
  return html`<${Change} title=${revision ? html`Edit <${Key} text=${lastPart(key)} max="40" />` : 'New key'} verb="Save" close=${close}
    path="put" request=${{ key, value, revision }} ready=${revision ? 'text' in old && value !== old.text : key !== ''}
    command=${etcdctl('put', [key, word], lease ? '--ignore-lease' : '')} done=${answer => undo('Written', answer, key, '')}>
    <${Failure} error=${old.error} />
    ${!revision && html`<label class="field">Key<input class="code" value=${key} onInput=${e => setKey(e.target.value)} /></label>`}
    <label class="field">Value<textarea class="code" rows="7" value=${value} onInput=${e => setEdited(e.target.value)} /></label>
    ${revision > 0 && changed > 0 && html`<${Difference} lines=${lines} />`}<//>`
}

// Undo offers to restore a key that was deleted at a revision.
export const Undo = ({ path, revision }) => html`<div class="undo"><p><b>You can undo this deletion</b> <span class="t2">until the next compaction.</span></p>
  <div class="row"><${Command} text=${undoDeletion(path, revision)} /><${Opens} dialog=${Restore} label="Restore…" path=${path} revision=${revision} /></div></div>`

const undoDeletion = (path, revision) => etcdctl('undo', [path], `--rev ${revision - 1}`)

// Restore puts back the value that a deletion removed, unless the key has been created again.
function Restore({ path, revision, close }) {
  const [{ old, error }, setPreview] = useState({}), deletion = { key: path, revision }
  useEffect(() => { ask('deleted', deletion).then(old => setPreview({ old }), error => setPreview({ error })) }, [])
  return html`<${Change} title=${html`Restore <${Key} text=${lastPart(path)} max="40" />?`} verb="Restore" close=${close} ready=${Boolean(old)} path="restore"
    request=${{ ...deletion, without_lease: old?.lease_expired }} command=${undoDeletion(path, revision)} done=${answer => undo('Restored', answer, path, '')}>
    <p><code><${Key} text=${path} /></code> gets back the value that it had at revision ${number(revision - 1)}. Nothing is written if the key has been created again.</p>
    ${old?.lease_expired ? html`<${Notice} level="warn" title="Its lease has expired.">The key will be restored without a lease, so it will never expire.<//>`
      : old?.lease && html`<p>It will be attached to its lease <code>${old.lease}</code> again.</p>`}
    ${old?.terminating && html`<${Notice} level="warn" title="This version was already marked for deletion.">Kubernetes will probably delete it again. Run the command with an earlier revision from the key's history instead.<//>`}
    ${path.startsWith('/registry/') && html`<p>This is a Kubernetes object. Restoring it bypasses admission control, its owner may no longer exist, and if it is encrypted, the API server needs the key that it used at the time.</p>`}
    <${Failure} error=${error} /><//>`
}

const said = title => () => html`<${Notice} level="ok" title=${title} />`

export const Compact = ({ revision, close }) => html`<${Change} title="Remove all versions before revision ${number(revision)}?" verb="Compact" leave="Keep them" danger
  close=${close} path="compact" request=${{ revision }} command="etcdctl compact ${revision}" done=${said('The old versions have been removed.')}>
  <p>Current values are not affected. Compaction is permanent, and earlier changes can no longer be undone. Watchers that are behind will have to list their keys again.</p><//>`

export const Disarm = ({ close }) => html`<${Change} title="Disarm all alarms?" verb="Disarm" close=${close} path="disarm" command="etcdctl alarm disarm"
  done=${said('The alarms have been disarmed.')}><p>Requests will be accepted again. An alarm is raised again if its cause persists.</p><//>`

export const MoveLeader = ({ from, to, close }) => html`<${Change} title="Make ${to.name} the leader?" verb="Move the leader" close=${close} path="move-leader"
  request=${{ to: to.id }} command=${etcdctl(`move-leader ${to.id} --endpoints`, [from.url])} done=${said(to.name + ' is now the leader.')}>
  <p>${from.name} will transfer leadership. Writes will pause briefly.</p><//>`
