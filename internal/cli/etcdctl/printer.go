package etcdctl

import (
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
)

// printer writes results to stdout in one output format. It is safe for concurrent use, because it prints each
// result with a single write (except in YAML).
type printer interface {
	print(a result) error
}

// result is the output of a command. Every result supports plain text and JSON, and can support more formats
// by implementing these interfaces:
//
//	fieldsResult   -w fields
//	tableResult    -w table
//	messageResult  -w protobuf, if value does not return the right message
//	hexResult      -w json --hex, if that differs from -w json
type result interface {
	simple(w *simpleWriter)
	value() any
}

type fieldsResult interface{ fields(w *fieldsWriter) }

type tableResult interface {
	table() (header []string, rows [][]string)
}

type messageResult interface{ message() (proto.Message, error) }

type hexResult interface{ hexValue() any }

// choosePrinter returns the printer for --write-out, or an error for an unknown format.
func (c *ctl) choosePrinter(cmd *cobra.Command) (printer, error) {
	switch c.globals.writeOut {
	case "simple":
		return &simplePrinter{simpleWriter{out: c.Stdout, errOut: c.Stderr, hex: c.globals.hex}}, nil
	case "fields":
		return &fieldsPrinter{fieldsWriter{out: c.Stdout, hex: c.globals.hex}}, nil
	case "json":
		return &jsonPrinter{out: c.Stdout, hex: c.globals.hex}, nil
	case "table":
		return &tablePrinter{out: c.Stdout}, nil
	case "protobuf":
		return &protobufPrinter{out: c.Stdout}, nil
	case "yaml":
		if cmd.Name() == "get" && cmd.Parent() == cmd.Root() { // other commands fail before they act, as etcd's do
			return &yamlPrinter{out: c.Stdout}, nil
		}
	}
	return nil, failf(exitUnsupported, "unsupported output format")
}

// show returns err if it is not nil, and otherwise prints the given result.
func (c *ctl) show(a result, err error) error {
	if err != nil {
		return err
	}
	return c.out.print(a)
}

func notSupported(format string) error {
	return failf(exitUnsupported, "%s not supported as output format", format)
}
