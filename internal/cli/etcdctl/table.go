package etcdctl

import (
	"io"

	"keelson/internal/base/texttable"
)

type tablePrinter struct{ out io.Writer }

func (p *tablePrinter) print(a result) error {
	t, ok := a.(tableResult)
	if !ok {
		return notSupported("table")
	}
	_, err := io.WriteString(p.out, texttable.Draw(t.table()))
	return err
}

// width returns the maximum line width for stdout.
func (c *ctl) width() int { return texttable.Width(childStream(c.Stdout)) }
