package etcdctl

import (
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
)

// printer prints answers in one output format to stdout, each with a single write, except YAML.
// Several goroutines may use it.
type printer interface {
	print(a answer) error
}

// answer is the result of a command. All support plain text and encoding/json. Optional interfaces
// support other formats:
//
//	fieldsAnswer   -w fields
//	tableAnswer    -w table
//	messageAnswer  -w protobuf, where the value is no message or the wrong one
//	hexAnswer      -w json --hex differs from -w json
type answer interface {
	simple(w *simpleWriter)
	value() any
}

type fieldsAnswer interface{ fields(w *fieldsWriter) }

type tableAnswer interface {
	table() (header []string, rows [][]string)
}

type messageAnswer interface{ message() (proto.Message, error) }

type hexAnswer interface{ hexValue() any }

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

// show prints the answer to a call, or returns the error of the call.
func (c *ctl) show(a answer, err error) error {
	if err != nil {
		return err
	}
	return c.out.print(a)
}

func notSupported(format string) error {
	return failf(exitUnsupported, "%s not supported as output format", format)
}
