package texttable

import (
	"strings"
	"unicode/utf8"
)

// Draw draws a table in a box. Each row must have as many cells as the header:
//
//	┌────┬────┐
//	│ ID │ B  │   headings are centered
//	├────┼────┤
//	│  1 │ xx │   cells are right-aligned
//	└────┴────┘
func Draw(header []string, rows [][]string) string {
	widths := make([]int, len(header))
	for i, cell := range header {
		widths[i] = utf8.RuneCountInString(cell)
		for _, row := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i]))
		}
	}
	var b strings.Builder
	rule := func(left, middle, right string) {
		b.WriteString(left)
		for i, width := range widths {
			if i > 0 {
				b.WriteString(middle)
			}
			b.WriteString(strings.Repeat("─", width+2))
		}
		b.WriteString(right + "\n")
	}
	line := func(cells []string, leftShare func(padding int) int) {
		for i, cell := range cells {
			padding := widths[i] - utf8.RuneCountInString(cell)
			left := leftShare(padding)
			b.WriteString("│ " + strings.Repeat(" ", left) + cell + strings.Repeat(" ", padding-left) + " ")
		}
		b.WriteString("│\n")
	}

	rule("┌", "┬", "┐")
	line(header, func(padding int) int { return padding / 2 })
	if len(rows) > 0 {
		rule("├", "┼", "┤")
	}
	for _, row := range rows {
		line(row, func(padding int) int { return padding })
	}
	rule("└", "┴", "┘")
	return b.String()
}
