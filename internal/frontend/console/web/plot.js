// Plots and sparklines for the data from /api/series.
import { Switch, html, useLayoutEffect, useRef, useState } from './ui.js'
import { useEvent } from './data.js'
import { clock, day, moment } from './format.js'

// color returns a token of style.css. A canvas cannot resolve light-dark() itself.
function color(token) {
  const probe = document.body.appendChild(document.createElement('i'))
  probe.style.color = `var(--${token})`
  const resolved = getComputedStyle(probe).color
  probe.remove()
  return resolved
}

// ceiling returns a round number at or above a value, whose thirds are round too.
function ceiling(value) {
  const unit = 10 ** Math.floor(Math.log10(value / 3))
  return 3 * unit * [1, 1.5, 2, 3, 4, 5, 6, 8, 10].find(n => 3 * n * unit >= value * 0.999)
}

// axisTop returns the value that an axis must reach. That is the highest one, unless a few values are so far above
// the rest that they would flatten the plot. Those are clipped.
function axisTop(lines) {
  const sorted = lines.map(values => values.filter(v => v != null).sort((a, b) => b - a))
  const highest = Math.max(0, ...sorted.map(values => values[0] ?? 0))
  const usual = Math.max(0, ...sorted.map(values => values[Math.max(3, Math.ceil(values.length / 50))] ?? 0))
  return usual > 0 && highest > 5 * usual ? 2 * usual : highest
}

// drawClipped marks the values above the axis with an arrow. The highest are labeled first, as far as there is space.
function drawClipped(u, { lines, format }, font) {
  const { ctx, bbox } = u, px = devicePixelRatio, labeled = []
  const clipped = lines.flatMap((line, n) => u.data[n + 1].flatMap((value, i) => value > u.scales.y.max ? [{ line, value, x: u.valToPos(u.data[0][i], 'x', true) }] : []))
  ctx.save()
  Object.assign(ctx, { font: '600 ' + font(px), lineWidth: 4 * px, lineJoin: 'round', strokeStyle: color('bg'), textAlign: 'left', textBaseline: 'middle' })
  for (const { line, value, x } of clipped.sort((a, b) => b.value - a.value)) {
    const width = ctx.measureText(format(value)).width + 8 * px, left = x - width > bbox.left ? x - width : x + 8 * px
    if (labeled.some(other => Math.abs(other.x - x) < 8 * px)) continue
    ctx.fillStyle = color(line.color)
    ctx.fill(new Path2D(`M${x} ${bbox.top - 3 * px}l${4.5 * px} ${8 * px}h${-9 * px}z`))
    if (labeled.some(other => left < other.left + other.width && other.left < left + width)) continue
    ctx.strokeText(format(value), left, bbox.top + 9 * px)
    ctx.fillText(format(value), left, bbox.top + 9 * px)
    labeled.push({ x, left, width })
  }
  ctx.restore()
}

// Ranges chooses the time range of a page's plots. The values are the keys of timeRanges in series.go.
export const Ranges = ({ value }) => html`<${Switch} name="range" value=${value} options=${[['15m', '15 min'], ['', '1 h'], ['6h', '6 h'], ['24h', '24 h'], ['7d', '7 days']]} />`

// drawMarks draws changes of the leader, the newest first, and a limit.
function drawMarks(u, { marks = [], limit, format }, font) {
  const { ctx, bbox } = u, px = devicePixelRatio
  const line = (x0, y0, x1, y1) => ctx.stroke(new Path2D(`M${x0} ${y0}L${x1} ${y1}`))
  ctx.save()
  Object.assign(ctx, { font: font(px), lineWidth: px, textAlign: 'left', textBaseline: 'middle' })
  if (limit) {
    const y = u.valToPos(limit, 'y', true)
    ctx.fillStyle = ctx.strokeStyle = color('bad')
    line(bbox.left, y, bbox.left + bbox.width, y)
    ctx.fillText('limit ' + format(limit), bbox.left + 4 * px, y + 10 * px)
  }
  ctx.fillStyle = ctx.strokeStyle = color('t2')
  ctx.setLineDash([2 * px, 3 * px])
  let free = bbox.left + bbox.width
  for (const { time, mark } of marks.filter(m => m.time >= u.scales.x.min)) {
    const x = u.valToPos(Math.min(time, u.scales.x.max), 'x', true), y = bbox.top - 12 * px, width = ctx.measureText(mark).width + 8 * px
    line(x, y, x, bbox.top + bbox.height)
    ctx.fill(new Path2D(`M${x} ${y + 3 * px}l${4 * px} ${-6 * px}h${-8 * px}z`))
    const left = x + width < free ? x + 8 * px : x - width
    if (x <= free && left > 0) ctx.fillText(mark, left, y)
    free = Math.min(free, left, x) - 8 * px
  }
  ctx.restore()
}

// Plot shows lines [{label, color, values}]. The legend has the newest values, or those under the cursor.
// least is the lowest top of the axis. With unclipped, the axis includes all spikes.
export function Plot(props) {
  const { title, plots, lines, format } = props
  const box = useRef(), plot = useRef(), newest = useRef(), [cursor, setCursor] = useState(null)
  newest.current = props
  useLayoutEffect(() => {
    const element = box.current, size = () => ({ width: element.clientWidth, height: element.clientHeight })
    const font = (px = 1) => `${11 * px}px ${getComputedStyle(document.body).fontFamily}`
    const axis = { font: font(), stroke: () => color('t3'), ticks: { show: false }, gap: 6 }
    const u = plot.current = new uPlot({
      ...size(), ms: 1, padding: [22, 16, 0, 0], legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: 't' }, points: { size: 6 } },
      scales: {
        x: { range: (_, from, to) => to ? [Math.min(from, to - 24 * newest.current.plots.step), to] : [Date.now() - 120000, Date.now()] },
        y: { range: (u, _, max) => [0, ceiling(Math.max(props.unclipped ? max : axisTop(u.data.slice(1)), newest.current.limit ?? 0, props.least ?? 3))] },
      },
      axes: [
        { ...axis, size: 24, space: 64, grid: { show: false }, incrs: [1, 2, 5, 10, 20, 30, 60, 120, 180, 360, 720, 1440, 2880, 4320].map(m => m * 60000), values: (_, times) => times.map(t => clock(t) === '00:00:00' ? day(t) : clock(t).slice(0, 5)) },
        { ...axis, size: 58, grid: { width: 1, stroke: () => color('line') }, splits: (_, __, ___, max) => [0, 1, 2, 3].map(i => i * max / 3), values: (_, all) => all.map(v => v ? format(v).replace(/(\.\d)0 |\.0 /, '$1 ') : '0') },
      ],
      series: [{}, ...lines.map(l => ({ stroke: () => color(l.color), width: 1.5, points: { show: false, size: 3, fill: () => color(l.color), filter: alone } }))],
      hooks: { draw: [drawMarks, drawClipped].map(draw => u => draw(u, newest.current, font)), setCursor: [u => setCursor(u.cursor.idx)] },
    }, [[], ...lines.map(() => [])], element)
    const resized = new ResizeObserver(() => u.setSize(size()))
    resized.observe(element)
    return () => { resized.disconnect(), u.destroy() }
  }, [])
  useLayoutEffect(() => {
    plot.current.setData([Array.from({ length: plots.length }, (_, i) => plots.from + i * plots.step), ...lines.map(l => l.values ?? [])])
  }, [plots])
  useEvent('theme', () => plot.current.redraw())
  return html`<section><div class="heading"><h2>${title}</h2>
    <span class="label">${plots.length ? cursor !== null && moment(plots.from + cursor * plots.step) : 'no values yet'}</span>
    <span class="legend">${lines.map(l => html`<span><i style=${{ background: `var(--${l.color})` }} />${l.label} <b>${format(l.values?.at(cursor ?? -1) ?? null)}</b></span>`)}</span></div>
    <div class="plot" ref=${box} role="img" aria-label=${title} /></section>`
}

// alone returns the indexes of values without a neighbor, which no line shows.
const alone = (u, line) => u.data[line].flatMap((v, i, all) => v !== null && all[i - 1] == null && all[i + 1] == null ? [i] : [])

// Sparkline has a dot at the last value. silent is the fraction of the time range, at its end, that is hatched.
export function Sparkline({ values = [], silent }) {
  const top = axisTop([values]) || 1, last = values.findLastIndex(v => v !== null)
  const x = i => 100 * i / Math.max(values.length - 1, 1), point = i => `${x(i).toFixed(1)} ${(92 - 80 * Math.min(values[i] / top, 1.15)).toFixed(1)}`
  const line = values.map((v, i) => v === null ? '' : values[i - 1] == null ? `M${point(i)}h0` : `L${point(i)}`).join('')
  return html`<span class="sparkline" aria-hidden="true"><svg viewBox="0 0 100 100" preserveAspectRatio="none"><path d=${line} />
    ${last >= 0 && !silent && html`<path class="now" d="M${point(last)}h0" />`}</svg>${silent > 0 && html`<i style=${{ left: 'auto', width: 100 * Math.min(silent, 1) + '%' }} />`}</span>`
}
