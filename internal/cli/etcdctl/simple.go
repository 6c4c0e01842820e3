package etcdctl

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// simplePrinter prints the default format, plain text.
type simplePrinter struct{ w simpleWriter }

func (p *simplePrinter) print(a result) error {
	var out bytes.Buffer
	w := p.w
	w.out = &out
	a.simple(&w)
	_, err := p.w.out.Write(out.Bytes())
	return err
}

// simpleWriter provides the helpers that results use to print plain text.
type simpleWriter struct {
	out, errOut io.Writer
	hex         bool // keys and values as \x61\x62
}

func (w *simpleWriter) printf(format string, args ...any) { fmt.Fprintf(w.out, format, args...) }

// bytesLine writes a key or a value and ends the line.
func (w *simpleWriter) bytesLine(b []byte) {
	if w.hex {
		for _, x := range b {
			fmt.Fprintf(w.out, `\x%02x`, x)
		}
		fmt.Fprintln(w.out)
		return
	}
	fmt.Fprintf(w.out, "%s\n", b)
}

func (w *simpleWriter) kv(kv *mvccpb.KeyValue) {
	w.bytesLine(kv.GetKey())
	w.bytesLine(kv.GetValue())
}

// rows writes each row on its own line, with the columns separated by commas.
func (w *simpleWriter) rows(rows [][]string) {
	for _, row := range rows {
		w.printf("%s\n", strings.Join(row, ", "))
	}
}

// columns writes rows with aligned columns, two spaces apart.
func (w *simpleWriter) columns(rows [][]string) {
	t := tabwriter.NewWriter(w.out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	t.Flush()
}
