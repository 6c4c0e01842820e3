package ctl

import (
	"io"

	"keelson/internal/table"
)

type tablePrinter struct{ out io.Writer }

func (p *tablePrinter) print(a answer) error {
	t, ok := a.(tableAnswer)
	if !ok {
		return notSupported("table")
	}
	_, err := io.WriteString(p.out, table.Draw(t.table()))
	return err
}

// width returns how many columns the lines on stdout may have.
func (c *ctl) width() int { return table.Width(childStream(c.Stdout)) }
