// The application shell: sign-in, navigation, and the data that all pages share.
//
// A page is a file in pages/ that exports {title, place, hotkey, badge, View}. The file name is the page's address.
// place is the position in the navigation; each multiple of ten starts a new group. A page with a parent is not listed.
import { Command, Dialog, Failure, Freshness, Notice, Status, Time, classes, html, needsAction, render, useEffect, useLayoutEffect, useMemo, useRef, useState } from './ui.js'
import { App, address, ask, go, link, useApp, useData, useEvent, useKeys, useNow } from './data.js'
import { duration } from './format.js'
import * as pages from './pages.js'

const entries = Object.entries(pages).filter(([, p]) => p.place).sort(([, a], [, b]) => a.place - b.place)

const Logo = () => html`<svg class="logo" viewBox="0 0 26 26" aria-hidden="true"><path d="M2 4c0 11 4 16 11 19 7-3 11-8 11-19M7 7h12" /><rect x="10" y="11" width="6" height="7" rx="1" /></svg>`

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.theme ?? ''
  dispatchEvent(new Event('theme'))
}

function Help({ close }) {
  const [, draw] = useState()
  const choice = (name, options) => html`<span class="switch">${options.map(([value, label]) => html`<button type="button"
    aria-current=${(localStorage[name] ?? '') === value ? 'true' : null} onClick=${() => { localStorage[name] = value, applyTheme(), draw({}) }}>${label}</button>`)}</span>`
  const keys = [['/', 'Search'], ['j k', 'Down, up'], ['→ ←', 'Expand, collapse'], ['Enter', 'Open'], ['Esc', 'Back'], ['[ ]', 'Older, newer version'],
    ['Space', 'Pause events'], ['y', 'Copy as etcdctl'], ['?', 'This help'], ...entries.map(([, p]) => ['g ' + p.hotkey, p.title])]
  return html`<${Dialog} title="Keyboard and theme" close=${close}>
    <dl class="keys">${keys.map(([names, what]) => html`<div><dt>${names.split(' ').map(k => html`<kbd>${k}</kbd>`)}</dt><dd>${what}</dd></div>`)}</dl>
    <div class="row">${choice('keys', [['', 'Shortcuts on'], ['off', 'Off']])}${choice('theme', [['', 'System'], ['light', 'Light'], ['dark', 'Dark']])}</div>
    <div class="buttons"><button type="button" class="leave" onClick=${close}>Close</button></div><//>`
}

function Navigation({ current, help }) {
  const app = useApp(), { session, overview, problems, stale } = app, [menu, setMenu] = useState(false)
  const state = stale ? { level: 'none', short: 'No response' } : problems.find(needsAction) ?? (overview.data && { level: 'ok', short: 'Healthy' })
  const asked = overview.data?.members.find(m => m.asked)
  return html`<nav class=${menu ? 'open' : ''}>
    <div class="cluster"><${Logo} /><div><b>${overview.data?.name ?? 'Keelson'}</b>${state && html`<span class="label"><${Status} level=${state.level} />${state.short}</span>`}</div>
      <${Freshness} /><button aria-expanded=${String(menu)} onClick=${() => setMenu(!menu)}>Menu</button></div>
    ${entries.map(([name, p]) => html`<a href=${link(name)} class=${p.place % 10 ? '' : 'first'} aria-current=${name === current ? 'page' : null}
      onClick=${() => setMenu(false)}>${p.title}<span class="label">${p.badge?.(app)}</span></a>`)}
    <footer class="label"><p>${session.write ? 'Changes allowed' : 'Read-only'}</p>
      ${session.user && html`<p>Signed in as ${session.user}</p>`}
      ${asked?.version && html`<p>${asked.keelson ? 'Keelson' : 'etcd'} ${asked.version} on ${asked.name}</p>`}
      ${session.proof && html`<p><button class="link" onClick=${() => ask('logout').finally(() => location.reload())}>Sign out</button></p>`}
      <button class="link quiet" onClick=${help}><kbd>?</kbd> keyboard and theme</button></footer></nav>`
}

// moveFocus goes to the next or previous item of a list.
function moveFocus(by) {
  const items = [...document.querySelectorAll('main .item')]
  const at = items.indexOf(document.activeElement)
  const next = at < 0 ? items.find(item => item.hasAttribute('aria-current')) ?? items[0] : items[at + by]
  return next ? next.focus() : false
}

// Outdated begins every page while the overview cannot be updated.
function Outdated({ at, error }) {
  const now = useNow()
  return html`<div class="outdated">${at && html`<${Notice} level="warn" title="The figures on this page are at least ${duration(now - at)} old.">
    The last update arrived at <${Time} at=${at} />.<//>`}<${Failure} error=${error} /></div>`
}

function Console({ session }) {
  const [{ page, params }, setAddress] = useState(address), [dialog, open] = useState(null), [late, setLate] = useState(), lastG = useRef(0)
  const overview = useData('overview', {}, 2000), count = useData('count', {}, 10000)
  const { View, title, parent } = pages[page] ?? pages.cluster
  const help = () => open(html`<${Help} close=${() => open(null)} />`)
  useEvent('hashchange', () => { setAddress(address()), open(null) })
  const opener = useMemo(() => dialog && document.activeElement, [dialog])
  useEffect(() => () => opener?.focus(), [opener])
  useLayoutEffect(() => { scrollTo(0, 0) }, [page])
  useEffect(() => { document.title = `${title} · ${overview.data?.name ?? 'Keelson'}` })
  useEffect(() => {
    const timer = setTimeout(setLate, 12000, overview.at) // a survey of members that hang takes up to six seconds
    return () => clearTimeout(timer)
  }, [overview.at])
  const search = () => document.querySelector('.search input')?.focus()
  const keys = {
    '?': help, g: () => { lastG.current = Date.now() },
    '/': () => document.querySelector('.search') ? search() : (go(link('keys')), setTimeout(search, 100)),
    j: () => moveFocus(1), k: () => moveFocus(-1),
    ArrowDown: e => e.target.matches('.item') && moveFocus(1), ArrowUp: e => e.target.matches('.item') && moveFocus(-1),
  }
  for (const [name, { hotkey }] of entries) {
    const alone = keys[hotkey] ?? (() => false)
    keys[hotkey] = () => Date.now() - lastG.current < 1500 ? (lastG.current = 0, go(link(name))) : alone()
  }
  useKeys(keys)
  const stale = overview.at ? late === overview.at || overview.error?.kind === 'gone' : Boolean(overview.error)
  const problems = overview.data?.problems ?? []
  return html`<${App.Provider} value=${{ session, overview, count, problems, stale, open }}>
    <${Navigation} current=${parent ?? page} help=${help} />
    <main class=${classes(stale && 'stale')} data-page=${page}>${stale && html`<${Outdated} ...${overview} />`}<${View} params=${params} /></main>${dialog}<//>`
}

function SignIn({ session, signIn }) {
  function submit(e) {
    e.preventDefault()
    signIn(Object.fromEntries(new FormData(e.target)))
  }
  return html`<form class="sign-in" onSubmit=${submit}><${Logo} /><h1>Sign in to the console</h1>
    ${session.error && html`<div role="alert"><${Notice} level="warn" title=${session.error.message} /></div>`}
    ${session.passwords && html`<label class="field">User name<input name="user" autocomplete="username" required autofocus /></label>
      <label class="field">Password<input name="password" type="password" autocomplete="current-password" /></label><button class="primary">Sign in</button>`}
    <p class="t2">${!session.on_member ? 'Open the most recent link printed by this command:' : session.passwords ? 'Or run this command and open the link it prints:' : 'Run this command with your usual credentials and open the link it prints:'}</p>
    <${Command} text=${session.on_member ? 'etcdctl console --at ' + location.origin : 'etcdctl console'} /></form>`
}

function Start() {
  const [session, setSession] = useState()
  async function signIn(credentials) {
    const answer = await ask('login', credentials).catch(async error => ({ ...await ask('login').catch(() => ({})), error }))
    if (answer.proof) localStorage.proof = answer.proof
    setSession(answer)
  }
  function takeCode() {
    const code = /^#c=(.+)/.exec(location.hash)?.[1]
    if (code) history.replaceState(null, '', '/')
    if (code || !session) signIn({ code })
  }
  useLayoutEffect(takeCode, [])
  useEvent('hashchange', takeCode)
  useEvent('signed-out', () => signIn())
  return !session ? null : session.signed_in ? html`<${Console} key=${session.proof} session=${session} />` : html`<${SignIn} session=${session} signIn=${signIn} />`
}

applyTheme()
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', applyTheme)
render(html`<${Start} />`, document.getElementById('app'))
