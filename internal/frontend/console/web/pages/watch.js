// The Watch page shows live events for the keys under a prefix.
import { CopyCommand, Failure, Header, Key, KeyLink, Notice, Search, Table, html, useLayoutEffect, useMemo, useState } from '../ui.js'
import { stream, useEvent, useKeys } from '../data.js'
import { NONE, bytes, clock, etcdctl, number, plural, rate } from '../format.js'

export default { title: 'Watch', place: 21, hotkey: 'w', View }

const KEPT = 1000 // events
const DRAWN = 60 // events rendered while the list is live

// useEvents returns {events, count, perSecond, since, gap, error}. It connects again after an error.
// A hidden tab gives up its stream after a minute: a browser has six connections for all tabs.
function useEvents(prefix) {
  const empty = { events: [], count: 0 }, [state, setState] = useState(empty)
  useLayoutEffect(() => {
    const request = new AbortController()
    let now = empty, recent = [], timer
    async function follow() {
      if (document.hidden) return timer = setTimeout(follow, 500)
      let visible = Date.now()
      try {
        for await (const { time, count, events = [] } of stream('watch', { prefix }, request.signal)) {
          if (!document.hidden) visible = Date.now()
          if (Date.now() - visible > 60000) throw { kind: 'stopped' }
          recent = [...recent.slice(-19), count] // four a second
          setState(now = {
            since: now.since ?? time, gap: now.since && now.error ? time : now.gap, count: now.count + count, perSecond: 4 * recent.reduce((a, b) => a + b) / recent.length,
            skips: now.skips || count > events.length,
            events: count ? [...events.reverse().map(e => ({ ...e, time })), ...now.events].slice(0, KEPT) : now.events,
          })
        }
      } catch (error) {
        if (request.signal.aborted) return
        setState(now = { ...now, error })
        if (error.kind !== 'denied') timer = setTimeout(follow, 2000)
      }
    }
    setState(empty)
    follow()
    return () => { request.abort(), clearTimeout(timer) }
  }, [prefix])
  return state
}

const columns = [
  { title: 'Time', width: 4.75, look: 't3 wide', cell: e => clock(e.time) },
  { title: 'Event', width: 5.75, cell: e => html`<b class="sign ${e.kind}">${{ new: '+', changed: '~', deleted: '−' }[e.kind]}</b>${e.kind}` },
  { title: 'Key', look: 'wraps', cell: e => html`<${KeyLink} of=${e} page="history" />` },
  { title: 'Size', width: 5, look: 'num t2 wide', cell: e => e.kind === 'deleted' ? NONE : bytes(e.bytes) },
  { title: 'Revision', width: 7, look: 'num t2 wide', cell: e => number(e.revision) },
]

function View({ params: { prefix = '' } }) {
  const live = useEvents(prefix), [paused, setPaused] = useState(null), { events } = paused ?? live
  const toggle = () => paused ? (scrollTo(0, 0), setPaused(null)) : setPaused({ ...live, at: Date.now() })
  useLayoutEffect(() => setPaused(null), [prefix])
  useKeys({ ' ': e => !e.target.matches('button') && toggle() })
  useEvent('scroll', () => scrollY > 40 && !paused && toggle())
  const what = prefix ? html`keys that start with <${Key} text=${prefix} max="50" />` : 'all keys'
  const table = useMemo(() => html`<${Table} columns=${columns} rows=${paused ? events : events.slice(0, DRAWN)} />`, [events, paused])
  return html`
    <${Header} name="Watch" sentence=${live.error ? 'Not watching.' : live.since && html`Watching ${what}${!prefix && '.'}`} tools=${html`<${CopyCommand} text=${etcdctl('watch', [prefix], '--prefix')} />`}>
      ${live.since && `${plural(live.count, 'event')} since ${clock(live.since)}. The last ${number(KEPT)} are kept.`}
      ${live.skips && ' Some arrived too quickly to be listed.'}${live.gap && ` Events are missing before ${clock(live.gap)}: the connection was lost, or this tab was hidden.`}<//>
    <section><div class="row watching"><${Search} name="prefix" value=${prefix} />
      <span>${paused ? html`Paused at ${clock(paused.at)}. <b>${plural(live.count - paused.count, 'newer event')}</b> since then.`
        : live.since && !live.error && html`<i class="dot" /> ${rate(live.perSecond)} per second`}</span>
      <button onClick=${toggle}>${paused ? 'Resume' : 'Pause'}</button></div>
      <${Failure} error=${live.error} />
      ${events.length ? table : live.since && html`<${Notice} title="Nothing has changed yet.">Each put and delete appears here, newest first.<//>`}</section>`
}
