package config

import (
	"fmt"
	"strings"
)

// UsageText returns the short usage message, which is printed to stderr for --help and after an invalid flag.
func UsageText() string {
	return `Usage:

  etcd [flags]
    Run a member of Keelson, a drop-in replacement for etcd. Each --flag-name
    can also be set with the environment variable ETCD_FLAG_NAME, but setting
    both is an error. Keelson's own flags use KEELSON_FLAG_NAME instead.

  etcd --config-file FILE
    Run a member with the settings in a YAML or JSON file. Other flags and
    environment variables are ignored.

  etcd --version
    Print the version.

  etcd -h | --help
    Describe all flags.

  etcd gateway start
    Run a TCP proxy that forwards connections to the members of a cluster.
    Add --help for its flags.

  etcd grpc-proxy start
    Run a gRPC proxy in front of a cluster. Add --help for its flags.
`
}

// HelpText returns the list of all flags for --help.
func HelpText() string {
	c := Default()
	table := settings(&c)
	var b strings.Builder
	for _, g := range groups() {
		fmt.Fprintf(&b, "\n%s:\n", g)
		for _, s := range table {
			if s.group != g || s.name == "" {
				continue
			}
			fmt.Fprintf(&b, "  --%s '%s'\n", s.name, s.defaultText())
			writeWrapped(&b, s.help)
			if s.name == "feature-gates" {
				for _, line := range gateHelp() {
					fmt.Fprintf(&b, "      %s\n", line)
				}
			}
		}
	}
	return b.String()
}

// writeWrapped writes text as indented lines of at most 80 columns.
func writeWrapped(b *strings.Builder, text string) {
	const columns, indent = 80, "   "
	width := 0
	for word := range strings.FieldsSeq(text) {
		switch {
		case width == 0:
			b.WriteString(indent)
			width = len(indent)
		case width+1+len(word) > columns:
			b.WriteString("\n" + indent)
			width = len(indent)
		}
		b.WriteString(" " + word)
		width += 1 + len(word)
	}
	b.WriteByte('\n')
}

func (s setting) defaultText() string {
	if s.shown != "" {
		return s.shown
	}
	return s.String()
}
