// Components shared by all pages. Text is always rendered as text nodes, never as HTML.
import { html, useLayoutEffect, useRef, useState } from './lib/standalone.module.js'
import { here, link, refresh, useApp, useEvent, useKeys, useNow, waiting } from './data.js'
import { NONE, clock, duration, etcdctl, moment, plural, utc } from './format.js'

export * from './lib/standalone.module.js'

export const classes = (...names) => names.filter(Boolean).join(' ')

const disc = 'M10 1a9 9 0 1 0 0 18a9 9 0 0 0 0-18'
const symbols = {
  ok: ['Healthy', disc, 'm6 10.2 2.8 2.8 5.2-5.6'],
  warn: ['Warning', 'M10 1 19.8 18.5H.2z', 'M10 7.5v4.3m0 3.3v.1'],
  bad: ['Critical', 'M6.2 1h7.6L19 6.2v7.6L13.8 19H6.2L1 13.8V6.2z', 'm7 7 6 6m0-6-6 6'],
  info: ['Note', disc, 'M10 9.5v5m0-8.6v.1'],
  none: ['Unknown', disc, ''],
}

// needsAction is false for a problem that is over, or that is only worth knowing.
export const needsAction = problem => problem.level !== 'info'

export function Status({ level }) {
  const [word, shape, sign] = symbols[level]
  return html`<svg class="status ${level}" viewBox="0 0 20 20" role="img" aria-label=${word}><path d=${shape} /><path d=${sign} /></svg>`
}

// Key shows a key, or another name from the cluster. A long one is cut in the middle.
export function Key({ text = '', max = 90 }) {
  const shown = text.length > max ? text.slice(0, max / 2) + '…' + text.slice(-max / 2) : text
  return html`<bdi dir="ltr" title=${text.slice(0, 2000)}>${shown.split(/((?:\\x[0-9a-f]{2})+)/).map((part, i) => i % 2 ? html`<span class="t3">${part}</span>` : part)}</bdi>`
}

// KeyLink opens a key of a list. If the server truncated the key, the link lists the keys that start with it.
export const KeyLink = ({ of, page = 'keys' }) =>
  html`<a class="code quiet" href=${of.cut ? link('keys', { prefix: of.key }) : link(page, { key: of.key })}><${Key} text=${of.key} /></a>`

export const Time = ({ at }) => at ? html`<time title=${utc(at)}>${moment(at)}</time>` : NONE

async function copy(text, near) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text)
  const field = near.parentNode.appendChild(document.createElement('textarea')) // without TLS there is no clipboard API
  field.value = text
  field.select()
  document.execCommand('copy')
  field.remove()
}

function Copy({ text, label = 'Copy', hotkey }) {
  const [result, setResult] = useState(), button = useRef()
  async function click() {
    setResult(await copy(text, button.current).then(() => 'Copied', () => 'Failed'))
    setTimeout(setResult, 2000)
  }
  useKeys({ [hotkey]: click })
  return html`<button type="button" class="copy" ref=${button} onClick=${click}>
    <span class=${result ? 'unseen' : ''}>${label}</span><span class=${result ? '' : 'unseen'}>${result ?? 'Copied'}</span></button>`
}

export const CopyCommand = ({ text }) => text ? html`<${Copy} text=${text} label="Copy as etcdctl" hotkey="y" />` : null

// withFlags keeps each flag of a text on one line.
export const withFlags = text => text.split(/(--[a-z-]{1,26})/).map((part, i) => i % 2 ? html`<span class="flag">${part}</span>` : part)

// Command shows a command or a flag. Its children are more buttons.
export const Command = ({ text, children }) => text ? html`<div class="command">
  <code class=${text.startsWith('-') ? '' : 'prompt'}><span>${withFlags(text.length > 400 ? text.slice(0, 400) + '…' : text)}</span></code>${children}<${Copy} text=${text} /></div>` : null

// Switch chooses a parameter of the address. options are [value, label].
export const Switch = ({ name, value = '', options, look = 'switch' }) => html`<span class=${look}>
  ${options.map(([v, label]) => html`<a href=${here({ [name]: v })} aria-current=${v === value ? 'true' : null}>${label}</a>`)}</span>`

// Search keeps a text in a parameter of the address.
export function Search({ name, value = '', label = 'Key starts with' }) {
  const field = useRef(), timer = useRef()
  useLayoutEffect(() => { if (!timer.current) field.current.value = value }, [value])
  useLayoutEffect(() => () => clearTimeout(timer.current), [])
  function typed() {
    clearTimeout(timer.current)
    timer.current = setTimeout(() => {
      timer.current = null
      location.replace(here({ [name]: field.current.value }))
    }, 250)
  }
  return html`<div class="search"><input ref=${field} placeholder="${label}…" aria-label=${label} autocomplete="off"
    onInput=${typed} onKeyDown=${e => ['Escape', 'Enter'].includes(e.key) && e.target.blur()} /><kbd>/</kbd></div>`
}

export function Freshness() {
  const { overview, stale } = useApp()
  if (!overview.at) return null
  return html`<span class="freshness">${stale ? html`<${Status} level="warn" />` : html`<i class="dot" />`}
    <span><span class="wide">${stale ? 'Not updated since ' : 'Live, '}</span>${clock(overview.at)}</span></span>`
}

function Loading() {
  const [since, setSince] = useState(0), now = useNow()
  useEvent('waiting', () => setSince(old => waiting.size ? old || Date.now() : 0))
  return since ? html`<div class="loading">${now - since > 2000 && html`<p>Loading, ${duration(now - since)} so far.
    <button onClick=${() => waiting.forEach(request => request.abort())}>Stop</button></p>`}</div>` : null
}

// Header begins a page: its name, the sentence that answers its question, and as children the context.
export const Header = ({ name, tools, level, sentence, children }) => html`<header>
  <div class="row"><span class="name label">${name}</span>${tools}<${Freshness} /></div>
  <div class="answer">${level && html`<${Status} level=${level} />`}<div><h1><span role="status">${sentence}</span></h1><div class="context">${children}</div></div></div>
  <${Loading} /></header>`

export const Section = ({ title, note, tools, children }) => html`<section>
  <div class="heading"><h2>${title}</h2><span class="label">${note}</span>${tools}</div>${children}</section>`

// Notice is an error, or says that something is empty.
export const Notice = ({ level, title, command, details, children }) => html`<div class="notice">
  ${level && html`<${Status} level=${level} />`}<div><b>${title}</b><p>${children}</p><${Command} text=${command} />
  ${details && html`<details><summary>Details</summary><code>${details}</code></details>`}</div></div>`

// Failure is shown in place of content that failed to load. If the cluster runs etcd, lacks completes
// "etcd does not …", and the children and command say what etcd offers instead.
export function Failure({ error, lacks = 'support this', command, children }) {
  const { session, overview } = useApp()
  const retry = html`<button class="link" type="button" onClick=${refresh}>Try again</button>`
  if (!error) return null
  const statusCommand = overview.data ? etcdctl('cluster status --endpoints', [overview.data.members.map(m => m.url).filter(Boolean).join()]) : 'etcdctl cluster status'
  switch (error.kind) {
    case 'needs-keelson': return html`<${Notice} title="etcd does not ${lacks}." command=${command}>${children}<//>`
    case 'off': return html`<${Notice} title="Not available.">The member reports: ${error.message}.<//>`
    case 'stopped': return html`<${Notice} title="Stopped.">${retry}<//>`
    case 'changed': return html`<${Notice} level="warn" title="Nothing was changed.">${error.message} Close this dialog and review the current state.<//>`
    case 'denied': return html`<${Notice} level="warn" title="${session.user || 'This client'} does not have permission to do this."
      command=${etcdctl('user grant-role', [session.user || 'USER', 'ROLE'])}>A user with the root role can grant a role that allows it:<//>`
    case 'gone': return html`<${Notice} level="warn" title="The console is not responding." command=${session.on_member ? statusCommand : 'etcdctl console'}>
      ${session.on_member ? 'The member that hosts it may have stopped.' : 'It has exited. Start it again and open the new link.'} ${retry}<//>`
    case 'unavailable': return html`<${Notice} level="warn" title="The cluster did not respond." command=${statusCommand} details=${error.message}>
      A member is down or slow, or there is no leader. ${retry}<//>`
  }
  return html`<${Notice} level="bad" title="The request failed.">${error.message} ${retry}<//>`
}

export function Bar({ value = 0, second = 0, of }) {
  const share = n => `${of ? Math.min(100, 100 * n / of) : 0}%`
  return html`<svg class="bar" aria-hidden="true"><rect width=${share(value)} height="8" /><rect x=${share(value)} y=".5" width=${share(second)} height="7" /></svg>`
}

export const Facts = ({ of }) => html`<dl class="facts">${of.map(([name, value]) => html`<div><dt class="label">${name}</dt><dd>${value}</dd></div>`)}</dl>`

// Table shows rows. A column is {title, cell, width in rem, look, sort}. Looks: num is aligned right, wide is
// left out on phones, wider on tablets too. With id, rows keep their order until a head is clicked. hint returns
// the sentence behind a row's arrow.
export function Table({ columns, rows, id, hint, look, limit = Infinity, what = 'row', total }) {
  const [sort, setSort] = useState({}), [all, setAll] = useState(false), places = useRef(new Map())
  const by = columns[sort.column]?.sort
  const sorted = by ? rows.toSorted((a, b) => sort.sign * (((by(a) ?? 0) > (by(b) ?? 0)) - ((by(a) ?? 0) < (by(b) ?? 0)))) : rows
  const shown = sorted.slice(0, all || rows.length === limit + 1 ? Infinity : limit)
  if (id) {
    const place = row => places.current.get(id(row)) ?? places.current.size
    places.current = new Map(shown.sort((a, b) => place(a) - place(b)).map((row, i) => [id(row), i]))
  }
  function sortBy(column) {
    places.current.clear()
    setSort({ column, sign: sort.column === column ? -sort.sign : columns[column].look?.includes('num') ? -1 : 1 })
  }
  const line = (row, rowLook, arrow) => html`<tr key=${id?.(row)} class=${classes(rowLook, arrow && 'odd')}>
    ${columns.map(c => html`<td class=${c.look}>${c.cell(row)}</td>`)}${hint && html`<td class="hint">${arrow && html`<span>${arrow}</span>`}</td>`}</tr>`
  return html`<table class=${hint ? 'hinted' : ''}><thead><tr>${columns.map((c, i) => html`
    <th class=${c.look} style=${{ '--width': c.width ? c.width + 'rem' : 'auto' }} aria-sort=${sort.column === i ? (sort.sign > 0 ? 'ascending' : 'descending') : null}>
      ${c.sort ? html`<button onClick=${() => sortBy(i)}>${c.title}</button>` : c.title}</th>`)}${hint && html`<th class="hint" aria-label="Note" />`}</tr></thead>
    <tbody>${shown.map(row => line(row, look?.(row), hint?.(row)))}
      ${shown.length < rows.length && html`<tr><td><button class="link" onClick=${() => setAll(true)}>
        ${plural(rows.length - shown.length, 'more ' + what, 'more ' + what + (what.endsWith('x') ? 'es' : 's'))}</button></td>
        ${columns.slice(1).map(c => html`<td class=${c.look} />`)}${hint && html`<td class="hint" />`}</tr>`}
      ${total && line(total, 'total')}</tbody></table>`
}

export function Dialog({ title, close, submit, children }) {
  const dialog = useRef()
  useLayoutEffect(() => {
    dialog.current.showModal()
    dialog.current.querySelector('input, textarea, .leave')?.focus()
  }, [])
  return html`<dialog ref=${dialog} onClose=${close} aria-labelledby="dialog-title">
    <form onSubmit=${e => { e.preventDefault(), submit?.() }}><h2 id="dialog-title">${title}</h2>${children}</form></dialog>`
}
