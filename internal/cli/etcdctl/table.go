package etcdctl

import (
	"io"

	"keelson/internal/base/texttable"
)

type tablePrinter struct{ out io.Writer }

func (p *tablePrinter) print(a answer) error {
	t, ok := a.(tableAnswer)
	if !ok {
		return notSupported("table")
	}
	_, err := io.WriteString(p.out, texttable.Draw(t.table()))
	return err
}

// width returns how many columns the lines on stdout may have.
func (c *ctl) width() int { return texttable.Width(childStream(c.Stdout)) }
