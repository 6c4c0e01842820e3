package texttable

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Align returns rows with aligned columns, two spaces apart, without a box. The columns of left are
// aligned to the left, the others, which are numbers, to the right. A row may be shorter than the
// first.
func Align(rows [][]string, left ...int) string {
	widths := columnWidths(rows)
	var b strings.Builder
	for _, row := range rows {
		b.WriteString(strings.TrimRight(pad(row, widths, left), " ") + "\n")
	}
	return b.String()
}

func columnWidths(rows [][]string) []int {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	return widths
}

// pad returns a row with each cell cut or filled to the width of its column.
func pad(row []string, widths, left []int) string {
	cells := make([]string, len(row))
	for i, cell := range row {
		cell = Cut(cell, widths[i])
		room := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
		if slices.Contains(left, i) {
			cells[i] = cell + room
		} else {
			cells[i] = room + cell
		}
	}
	return strings.Join(cells, "  ")
}

// Cut returns a text with width runes at most. It replaces the middle by "…".
func Cut(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	r := []rune(s)
	head := width / 2
	return string(r[:head]) + "…" + string(r[len(r)-(width-head-1):])
}
