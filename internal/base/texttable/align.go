package texttable

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Align formats rows as columns separated by two spaces, without a box. The left argument lists the indexes
// of the left-aligned columns; the other columns hold numbers and are right-aligned. A row may be shorter
// than the first row.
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

// pad formats a row, truncating or padding each cell to the width of its column.
func pad(row []string, widths, left []int) string {
	cells := make([]string, len(row))
	for i, cell := range row {
		cell = Cut(cell, widths[i])
		padding := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
		if slices.Contains(left, i) {
			cells[i] = cell + padding
		} else {
			cells[i] = padding + cell
		}
	}
	return strings.Join(cells, "  ")
}

// Cut shortens s to at most width runes by replacing its middle with "…".
func Cut(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	r := []rune(s)
	head := width / 2
	return string(r[:head]) + "…" + string(r[len(r)-(width-head-1):])
}
