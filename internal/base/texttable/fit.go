package texttable

import (
	"io"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// Width returns the width of the terminal that out writes to, but at least 40. If out is not a terminal,
// Width returns 160.
func Width(out io.Writer) int {
	if f, ok := out.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return max(width, 40)
		}
	}
	return 160
}

// Height returns the number of rows of the terminal that out writes to, or 0 if out is not a terminal.
func Height(out io.Writer) int {
	f, ok := out.(*os.File)
	if !ok {
		return 0
	}
	_, height, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return height
}

// narrowest is the width below which Fit does not cut a column.
const narrowest = 16

// Fit is like Align, but truncates the widest left-aligned columns until the rows fit the given width.
// A nonempty notes[i] follows row i after an arrow, on the same line if it fits and below it otherwise.
func Fit(rows [][]string, notes []string, width int, left ...int) string {
	widths := columnWidths(rows)
	total := 2 * (len(widths) - 1)
	for _, w := range widths {
		total += w
	}
	for ; total > width; total-- {
		widest := slices.MaxFunc(left, func(a, b int) int { return widths[a] - widths[b] })
		if widths[widest] <= narrowest {
			break
		}
		widths[widest]--
	}
	const arrow = "  <- "
	var b strings.Builder
	for i, row := range rows {
		line, note := pad(row, widths, left), ""
		if i < len(notes) {
			note = notes[i]
		}
		if note != "" && utf8.RuneCountInString(line+arrow+note) <= width {
			b.WriteString(line + arrow + note + "\n")
		} else {
			b.WriteString(strings.TrimRight(line, " ") + "\n" + Wrap(arrow, note, width))
		}
	}
	return b.String()
}

// Wrap breaks text at spaces into lines of the given width. The first line begins with prefix, and the
// others are indented. Wrap returns "" for an empty text.
func Wrap(prefix, text string, width int) string {
	words := strings.Fields(text)
	if len(words) == 0 {
		return ""
	}
	done, line := "", prefix+words[0]
	for _, word := range words[1:] {
		if utf8.RuneCountInString(line+" "+word) > width {
			done, line = done+line+"\n", strings.Repeat(" ", max(len(prefix), 2))+word
		} else {
			line += " " + word
		}
	}
	return done + line + "\n"
}
