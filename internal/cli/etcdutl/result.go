package etcdutl

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"keelson/internal/base/texttable"
)

// result is the output of a command.
type result interface {
	// table returns the header and the row for -w table. The row also serves as the simple format, unless the
	// result has a lines method. A result with several rows also has a rows method.
	table() (header, row []string)
	// The fields method returns the names and values for -w fields.
	fields() []field
}

type field struct {
	name  string
	value any
}

// printer returns a function that prints results in the format selected by --write-out. Call it before doing
// any work, so that an invalid format is detected early.
func (u *utl) printer() (func(result) error, error) {
	switch u.format {
	case "simple":
		return func(a result) error {
			if long, ok := a.(interface{ lines() string }); ok {
				_, err := io.WriteString(u.Stdout, long.lines())
				return err
			}
			_, row := a.table()
			_, err := fmt.Fprintln(u.Stdout, strings.Join(row, ", "))
			return err
		}, nil
	case "fields":
		return func(a result) error {
			var b strings.Builder
			for _, f := range a.fields() {
				fmt.Fprintf(&b, "%q : %v\n", f.name, f.value)
			}
			_, err := io.WriteString(u.Stdout, b.String())
			return err
		}, nil
	case "json":
		return func(a result) error {
			b, err := json.Marshal(a)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(u.Stdout, "%s\n", b)
			return err
		}, nil
	case "table":
		return func(a result) error {
			header, row := a.table()
			rows := [][]string{row}
			if long, ok := a.(interface{ rows() [][]string }); ok {
				rows = long.rows()
			}
			_, err := io.WriteString(u.Stdout, texttable.Draw(header, rows))
			return err
		}, nil
	case "protobuf": // a valid format, but no result has a protobuf message
		return func(result) error { return failf(exitUnsupported, "protobuf not supported as output format") }, nil
	}
	return nil, failf(exitUnsupported, "unsupported output format")
}
