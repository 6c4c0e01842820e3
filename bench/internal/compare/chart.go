package compare

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"math"
	"strings"

	"keelson/bench/internal/load"
)

// The chart has one row per workload and one panel per metric. The scale is logarithmic, from 1/lowest
// to highest. Each bar runs from 1 (etcd) to the ratio, and the line at its end shows the spread.
const (
	rowHeight   = 18
	nameWidth   = 350
	panelWidth  = 240
	panelGap    = 50
	headHeight  = 60
	scaleLowest = 1. / 1000
	scaleMax    = 10.
)

var panels = []metric{cpu, rate, p99}

// chart draws the ratios as SVG.
func (r *report) chart() []byte {
	var b bytes.Buffer
	width := nameWidth + len(panels)*(panelWidth+panelGap)
	height := headHeight + rowHeight*len(r.Works) + 20
	fmt.Fprintf(
		&b,
		`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`+"\n",
		width,
		height,
	)
	fmt.Fprintf(&b, `<rect width="%d" height="%d" fill="white"/>`+"\n", width, height)
	text(
		&b,
		8,
		18,
		"start",
		fmt.Sprintf(
			"Keelson as a fraction of etcd, %s, %d rounds of %s, %d CPUs",
			r.Begin.Format("2006-01-02 15:04 MST"),
			r.Rounds,
			r.Duration,
			r.CPUs,
		),
	)
	for p, m := range panels {
		r.panel(&b, nameWidth+p*(panelWidth+panelGap), m)
	}
	for i := range r.Works {
		text(&b, nameWidth-8, headHeight+rowHeight*i+13, "end", r.Works[i].Name)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func (r *report) panel(b *bytes.Buffer, left int, m metric) {
	bottom := headHeight + rowHeight*len(r.Works)
	text(b, left+panelWidth/2, 36, "middle", string(m))
	for tick := scaleLowest; tick <= scaleMax*1.001; tick *= 10 {
		x := float64(left) + place(tick)
		fmt.Fprintf(
			b,
			`<line x1="%.1f" x2="%.1f" y1="%d" y2="%d" stroke="%s"/>`+"\n",
			x,
			x,
			headHeight-6,
			bottom,
			pick(tick > 0.9 && tick < 1.1, "#333", "#ddd"),
		)
		text(b, int(x), headHeight-10, "middle", "x"+short(tick))
	}
	for i := range r.Works {
		if s, ok := r.Works[i].ratio(m); ok && s.Median > 0 {
			bar(b, left, headHeight+rowHeight*i, s, m.moreIsBetter() == (s.Median >= 1))
		}
	}
}

func bar(b *bytes.Buffer, left, top int, s load.Spread, good bool) {
	one, end := float64(left)+place(1), float64(left)+place(s.Median)
	fmt.Fprintf(
		b,
		`<rect x="%.1f" y="%d" width="%.1f" height="%d" fill="%s"/>`+"\n",
		min(one, end),
		top+4,
		math.Abs(end-one),
		rowHeight-8,
		pick(good, "#4a90a4", "#c4704f"),
	)
	y := top + rowHeight/2
	fmt.Fprintf(
		b,
		`<line x1="%.1f" x2="%.1f" y1="%d" y2="%d" stroke="#222"/>`+"\n",
		float64(left)+place(s.Min),
		float64(left)+place(s.Max),
		y,
		y,
	)
	text(b, left+panelWidth+8, top+13, "start", short(s.Median))
}

// place returns the distance of a ratio from the left edge of its panel.
func place(ratio float64) float64 {
	ratio = min(max(ratio, scaleLowest), scaleMax)
	return panelWidth * math.Log(ratio/scaleLowest) / math.Log(scaleMax/scaleLowest)
}

func text(b *bytes.Buffer, x, y int, anchor, s string) {
	var safe strings.Builder
	_ = xml.EscapeText(&safe, []byte(s)) // into memory
	fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="%s">%s</text>`+"\n", x, y, anchor, safe.String())
}
