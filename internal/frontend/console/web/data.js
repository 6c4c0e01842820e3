// Requests to the server, the address of the page, and the keyboard.
import { createContext, useContext, useEffect, useLayoutEffect, useRef, useState } from './lib/standalone.module.js'

// App has what all pages share: session, overview, count, problems.
export const App = createContext()
export const useApp = () => useContext(App)

const announce = name => dispatchEvent(new Event(name))

// refresh makes all data of the page load again.
export const refresh = () => announce('refresh')

async function post(path, body, signal) {
  const headers = { 'X-Keelson-Console': '1', 'X-Keelson-Proof': localStorage.proof ?? '' }
  const response = await fetch('/api/' + path, { method: 'POST', body: JSON.stringify(body), headers, signal, referrerPolicy: 'same-origin' })
    .catch(e => Promise.reject({ kind: 'gone', message: e.message }))
  if (response.headers.get('Content-Type') !== 'application/json') throw { kind: 'failed', message: await response.text() }
  return response
}

function checked(path, answer) {
  if (answer?.error?.kind === 'sign-in' && path !== 'login') announce('signed-out')
  if (answer?.error?.kind) throw answer.error
  return answer
}

// ask calls an API path and returns the response. It throws {kind, message}.
export const ask = async (path, body = {}, signal) => checked(path, await (await post(path, body, signal)).json())

// stream yields each line of a streamed response.
export async function* stream(path, body, signal) {
  const reader = (await post(path, body, signal)).body.pipeThrough(new TextDecoderStream()).getReader()
  try {
    for (let rest = ''; ;) {
      const { value, done } = await reader.read().catch(() => ({ done: true }))
      if (done) throw { kind: 'gone', message: 'The stream has ended.' }
      const lines = (rest + value).split('\n')
      rest = lines.pop()
      for (const line of lines) yield checked(path, JSON.parse(line))
    }
  } finally {
    reader.cancel().catch(() => { }) // it has ended already
  }
}

// waiting has the AbortControllers of the requests that the user waits for.
export const waiting = new Set()

const mayPass = error => ['gone', 'unavailable'].includes(error?.kind)

// useData loads an API path (unless path is false), and reloads it at intervals of `every` ms while the tab is visible.
// It returns {data, asked, error, at}. Old data is kept until new data arrives; asked is the request that produced data.
export function useData(path, request = {}, every = 0) {
  const [state, setState] = useState({})
  const text = JSON.stringify(request)
  useLayoutEffect(() => {
    if (!path) return setState({})
    let timer, running
    async function load(first) {
      clearTimeout(timer)
      running?.abort()
      const own = running = new AbortController(), start = Date.now()
      let pause = every
      if (first && !['overview', 'count'].includes(path)) waiting.add(own), announce('waiting')
      try {
        const data = await ask(path, request, own.signal), at = Date.now()
        if (own === running) setState({ data, asked: request, at })
        if (every && ['usage', 'leases'].includes(path)) pause += 20 * (at - start) // their cost grows with the keys
      } catch (failure) {
        const error = own.signal.aborted ? { kind: 'stopped' } : failure
        if (own === running) setState(old => old.asked === request && mayPass(error) ? { ...old, error } : { error })
        pause = mayPass(error) ? 2000 : ['stopped', 'denied'].includes(error.kind) ? 0 : every
      }
      if (waiting.delete(own)) announce('waiting')
      if (pause && own === running) timer = setTimeout(whenVisible, pause)
    }
    const again = () => load(false)
    const whenVisible = () => document.hidden ? timer = setTimeout(whenVisible, 500) : again()
    load(true)
    addEventListener('refresh', again)
    return () => {
      removeEventListener('refresh', again)
      clearTimeout(timer)
      running.abort()
      running = null
    }
  }, [path, text])
  return state
}

// useEvent calls the newest handler for an event of the window.
export function useEvent(name, handler) {
  const newest = useRef()
  newest.current = handler
  useLayoutEffect(() => {
    const call = e => newest.current(e)
    addEventListener(name, call)
    return () => removeEventListener(name, call)
  }, [name])
}

// useNow returns the time, and draws the component again every second.
export function useNow() {
  const [, tick] = useState()
  useEffect(() => {
    const timer = setInterval(() => tick({}), 1000)
    return () => clearInterval(timer)
  }, [])
  return Date.now()
}

// useKeys calls the handler of a key that is pressed outside of fields and dialogs. A handler returns false to pass the key on.
export function useKeys(handlers) {
  useEvent('keydown', e => {
    if (e.ctrlKey || e.altKey || e.metaKey || e.defaultPrevented || localStorage.keys === 'off' || e.target.closest?.('input, textarea, dialog')) return
    if (handlers[e.key] && handlers[e.key](e) !== false) e.preventDefault()
  })
}

// long holds values that are too long for the URL, where \longN stands in for them.
const long = []
const shortened = value => value.length > 8000 ? '\\long' + (long.includes(value) ? long.indexOf(value) : long.push(value) - 1) : value
const whole = value => long[/^\\long(\d+)$/.exec(value)?.[1]] ?? value

// The address is #/PAGE?NAME=VALUE.
export function address() {
  const [page, query] = location.hash.startsWith('#/') ? location.hash.slice(2).split('?') : []
  return { page: page || 'cluster', params: Object.fromEntries([...new URLSearchParams(query)].map(([name, value]) => [name, whole(value)])) }
}

export function link(page, params = {}) {
  const query = String(new URLSearchParams(Object.entries(params).flatMap(([name, value]) => value ? [[name, shortened(value)]] : []))).replaceAll('%2F', '/')
  return `#/${page}${query && '?'}${query}`
}

// here returns the address of this page with other parameters.
export const here = changes => link(address().page, { ...address().params, ...changes })
export const go = to => location.assign(to)
