// Plots and sparklines for the data from /api/series.
import { html, useLayoutEffect, useRef, useState } from './ui.js'
import { useEvent } from './data.js'
import { clock } from './format.js'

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
        y: { range: (_, __, max) => [0, ceiling(Math.max(max, newest.current.limit ?? 0, props.least ?? 3))] },
      },
      axes: [
        { ...axis, size: 24, space: 64, grid: { show: false }, incrs: [1, 2, 5, 10, 20, 30, 60, 120, 180, 360, 720].map(m => m * 60000), values: (_, times) => times.map(t => clock(t).slice(0, 5)) },
        { ...axis, size: 58, grid: { width: 1, stroke: () => color('line') }, splits: (_, __, ___, max) => [0, 1, 2, 3].map(i => i * max / 3), values: (_, all) => all.map(v => v ? format(v).replace(/(\.\d)0 |\.0 /, '$1 ') : '0') },
      ],
      series: [{}, ...lines.map(l => ({ stroke: () => color(l.color), width: 1.5, points: { show: false, size: 3, fill: () => color(l.color), filter: alone } }))],
      hooks: { draw: [u => drawMarks(u, newest.current, font)], setCursor: [u => setCursor(u.cursor.idx)] },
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
    <span class="label">${plots.length ? cursor !== null && clock(plots.from + cursor * plots.step) : 'no values yet'}</span>
    <span class="legend">${lines.map(l => html`<span><i style=${{ background: `var(--${l.color})` }} />${l.label} <b>${format(l.values?.at(cursor ?? -1) ?? null)}</b></span>`)}</span></div>
    <div class="plot" ref=${box} role="img" aria-label=${title} /></section>`
}

// alone returns the indexes of values without a neighbor, which no line shows.
const alone = (u, line) => u.data[line].flatMap((v, i, all) => v !== null && all[i - 1] == null && all[i + 1] == null ? [i] : [])

// Sparkline has a dot at the last value. If its member is missing, the time since then is hatched.
export function Sparkline({ values = [], missing }) {
  const top = Math.max(...values) || 1, last = values.findLastIndex(v => v !== null)
  const x = i => 100 * i / Math.max(values.length - 1, 1), point = i => `${x(i).toFixed(1)} ${(92 - 80 * values[i] / top).toFixed(1)}`
  const line = values.map((v, i) => v === null ? '' : values[i - 1] == null ? `M${point(i)}h0` : `L${point(i)}`).join('')
  return html`<span class="sparkline" aria-hidden="true"><svg viewBox="0 0 100 100" preserveAspectRatio="none"><path d=${line} />
    ${last >= 0 && !missing && html`<path class="now" d="M${point(last)}h0" />`}</svg>${missing && html`<i style=${{ left: Math.min(92, x(Math.max(last, 0))) + '%' }} />`}</span>`
}
