package etcdutl

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"keelson/internal/base/texttable"
)

// answer is the result of a command.
type answer interface {
	// table returns the header and the row. The row is also the simple format, unless the answer has
	// a method lines. An answer with several rows has a method rows.
	table() (header, row []string)
	// fields returns names and values for the format "fields".
	fields() []field
}

type field struct {
	name  string
	value any
}

// printer returns a function that prints answers in the format of --write-out. Call it before the
// work, to detect an invalid format early.
func (u *utl) printer() (func(answer) error, error) {
	switch u.format {
	case "simple":
		return func(a answer) error {
			if long, ok := a.(interface{ lines() string }); ok {
				_, err := io.WriteString(u.Stdout, long.lines())
				return err
			}
			_, row := a.table()
			_, err := fmt.Fprintln(u.Stdout, strings.Join(row, ", "))
			return err
		}, nil
	case "fields":
		return func(a answer) error {
			var b strings.Builder
			for _, f := range a.fields() {
				fmt.Fprintf(&b, "%q : %v\n", f.name, f.value)
			}
			_, err := io.WriteString(u.Stdout, b.String())
			return err
		}, nil
	case "json":
		return func(a answer) error {
			b, err := json.Marshal(a)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(u.Stdout, "%s\n", b)
			return err
		}, nil
	case "table":
		return func(a answer) error {
			header, row := a.table()
			rows := [][]string{row}
			if long, ok := a.(interface{ rows() [][]string }); ok {
				rows = long.rows()
			}
			_, err := io.WriteString(u.Stdout, texttable.Draw(header, rows))
			return err
		}, nil
	case "protobuf": // a known name without a message for these answers
		return func(answer) error { return failf(exitUnsupported, "protobuf not supported as output format") }, nil
	}
	return nil, failf(exitUnsupported, "unsupported output format")
}
