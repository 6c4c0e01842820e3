package etcdctl

import (
	"io"
	"os"

	"golang.org/x/term"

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

// height returns the number of rows of the terminal on stdout, or 0 if there is no limit.
func (c *ctl) height() int { return texttable.Height(childStream(c.Stdout)) }

// onTerminal reports whether stdout is a terminal.
func (c *ctl) onTerminal() bool {
	f, ok := childStream(c.Stdout).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
