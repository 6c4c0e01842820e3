// Values with line numbers, and the difference of two values.
import { diffArrays } from './lib/array.js'
import { html, useMemo, useState } from './ui.js'
import { number, plural } from './format.js'

const PAGE = 400 // lines
const LONG = 4000 // characters of a line

const linesOf = text => text ? text.replace(/\n$/, '').split('\n') : []

function Line({ text, fields }) {
  const [whole, setWhole] = useState(false)
  if (text.length > LONG && !whole) return html`${text.slice(0, LONG)} <button type="button" class="link" onClick=${() => setWhole(true)}>${number(text.length - LONG)} more characters</button>`
  const field = fields && /^[ -]*(?:"[^"]*"|[\w./][^\s]*):(?= |$)/.exec(text)?.[0]
  return field ? html`<span class="t2">${field}</span>${text.slice(field.length)}` : text
}

// Paged renders the first lines of a long list, and a button to show more.
function Paged({ lines, draw }) {
  const [limit, setLimit] = useState(PAGE)
  return html`${lines.slice(0, limit).map(draw)}${lines.length > limit && html`
    <button type="button" class="fold" onClick=${() => setLimit(4 * limit)}>${plural(lines.length - limit, 'more line')}</button>`}`
}

export function Code({ text, format }) {
  return useMemo(() => html`<div class="lines code ${format}"><${Paged} lines=${linesOf(text)} draw=${(line, i) => html`
    <div>${format !== 'hex' && html`<i>${i + 1}</i>`}<span><${Line} text=${line} fields=${format === 'yaml' || format === 'json'} /></span></div>`} /></div>`, [text, format])
}

// compare returns {lines, changed}. A line is {a, b, sign, text, other}: its numbers, and the line that it replaces.
export function compare(older, newer) {
  const from = linesOf(older), to = linesOf(newer), lines = []
  const parts = diffArrays(from, to, { timeout: 1000 }) ?? [{ removed: true, value: from }, { added: true, value: to }]
  let a = 0, b = 0, changed = 0
  parts.forEach(({ value, added, removed }, p) => {
    const pair = added && parts[p - 1]?.removed ? parts[p - 1].value : removed && parts[p + 1]?.added ? parts[p + 1].value : []
    changed += removed ? value.length : added ? Math.max(0, value.length - pair.length) : 0
    value.forEach((text, i) => lines.push({ a: !added && ++a, b: !removed && ++b, sign: added ? '+' : removed ? '−' : '', text, other: pair[i] }))
  })
  return { lines, changed }
}

// marked marks the part of a line that differs from another.
function marked(text, other) {
  if (other === undefined || text.length > LONG) return html`<${Line} text=${text} />`
  const most = Math.min(text.length, other.length)
  let start = 0, end = 0
  while (start < most && text[start] === other[start]) start++
  while (start + end < most && text.at(-1 - end) === other.at(-1 - end)) end++
  return html`${text.slice(0, start)}<mark>${text.slice(start, text.length - end)}</mark>${text.slice(text.length - end)}`
}

// fieldPath returns the outer fields that a line of YAML or JSON is in, such as spec.template.
function fieldPath(lines, at) {
  const path = []
  for (let indent = lines[at]?.text.search(/[^ -]/); indent > 0 && --at >= 0;) {
    const [, space, name] = /^([ -]*)"?(\w[\w./-]{0,40})"?:/.exec(lines[at].text) ?? []
    if (name && space.length < indent) path.unshift(name), indent = space.length
  }
  return path.slice(0, 2).join('.')
}

// Difference shows the lines of compare. Equal lines that are far from a change are folded.
export function Difference({ lines }) {
  const [opened, setOpened] = useState([])
  return useMemo(() => {
    const isFar = i => i < lines.length && !lines.slice(Math.max(i - 2, 0), i + 3).some(l => l.sign)
    const rows = []
    for (let i = 0; i < lines.length;) {
      const from = i++
      while (isFar(from) && isFar(i)) i++
      if (i - from > 1 && i - from < lines.length && !opened.includes(from)) rows.push({ from, to: i })
      else lines.slice(from, i).forEach(line => rows.push(line))
    }
    const draw = row => row.to
      ? html`<button type="button" class="fold" onClick=${() => setOpened([...opened, row.from])}>
          ${[plural(row.to - row.from, 'unchanged line'), fieldPath(lines, row.to + 2)].filter(Boolean).join(' · ')}</button>`
      : html`<div class=${row.sign && (row.a ? 'removed' : 'added')}><i>${row.a}</i><i>${row.b}</i><b>${row.sign}</b><span>${marked(row.text, row.other)}</span></div>`
    return html`<div class="lines difference code"><${Paged} lines=${rows} draw=${draw} /></div>`
  }, [lines, opened])
}
