package standard

import (
	"fmt"
	"html"
	"strings"
)

// The chart has a line for each row, with the weakest at the top, and a panel each for CPU time and p99 latency.
// Lengths are in pixels.
const (
	chartWidth = 900
	chartTop   = 76
	lineHeight = 18
	titleWidth = 310
	panelWidth = 240
	panelGap   = 55

	// maxRatio is the end of a panel's scale. Longer bars are cut off, but their labels show the real figure.
	maxRatio = 1.25

	betterColor, worseColor = "#5b9db1", "#d0704a"
)

type canvas struct{ strings.Builder }

func (c *canvas) text(x, y int, attributes, s string) {
	fmt.Fprintf(c, `<text x="%d" y="%d" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(s))
}

func (c *canvas) rect(x, y, width, height int, color string) {
	fmt.Fprintf(c, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", x, y, width, height, color)
}

// length returns the length of the bar for a ratio.
func length(ratio float64) int { return int(min(ratio, maxRatio) * (panelWidth / maxRatio)) }

func lineTop(i int) int { return chartTop + i*lineHeight }

// chart returns the chart as SVG.
func (res *Results) chart() string {
	rows := res.weakestFirst()
	height := lineTop(len(rows)) + 34
	c := &canvas{}
	fmt.Fprintf(c, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" `+
		`font-family="sans-serif" font-size="12" fill="#222">`+"\n", chartWidth, height)
	c.rect(0, 0, chartWidth, height, "white")
	c.text(12, 22, `font-size="15" font-weight="bold"`,
		fmt.Sprintf("Keelson relative to etcd %s: three members, mutual TLS", res.Versions[etcd].Etcd))
	for i, r := range rows {
		if i%2 == 0 {
			c.rect(8, lineTop(i), chartWidth-16, lineHeight, "#f5f5f5")
		}
		c.text(titleWidth-10, lineTop(i)+13, `text-anchor="end"`, r.Title)
	}
	c.panel(titleWidth, "Server CPU time", cpu, rows)
	c.panel(titleWidth+panelWidth+panelGap, "p99 latency", p99, rows)
	for i, r := range rows {
		s := r.share(keelson)
		c.rect(titleWidth+length(s.Min), lineTop(i)+lineHeight/2, length(s.Max)-length(s.Min), 1, "#222")
		if floor := r.ratio(cpu, floorSystem); floor > 0 {
			c.rect(titleWidth+length(floor)-1, lineTop(i)+3, 2, lineHeight-6, "white")
		}
	}
	c.text(12, height-12, `fill="#555"`, "Shorter is better. A black line is the range of the rounds. "+
		"A white mark is the floor: what three bare processes need for TLS and syncs.")
	c.WriteString("</svg>\n")
	return c.String()
}

func (c *canvas) panel(left int, heading string, of figure, rows []Row) {
	c.text(left, chartTop-26, `font-weight="bold"`, heading)
	for i, label := range []string{"0", "25%", "50%", "75%", "etcd"} {
		x := left + length(float64(i)/4)
		color := "#d5d5d5"
		if label == "etcd" {
			color = "#222"
		}
		c.rect(x, chartTop-4, 1, len(rows)*lineHeight+4, color)
		c.text(x, chartTop-8, `text-anchor="middle" fill="#555"`, label)
	}
	for i, r := range rows {
		ratio := r.ratio(of, keelson)
		if ratio == 0 {
			continue
		}
		color := betterColor
		if ratio > 1 {
			color = worseColor
		}
		c.rect(left, lineTop(i)+3, length(ratio), lineHeight-6, color)
		c.text(left+panelWidth+38, lineTop(i)+13, `text-anchor="end"`, percent(ratio))
	}
}
