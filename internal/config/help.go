package config

import (
	"fmt"
	"strings"
)

// UsageText returns the short usage, which is printed to stderr after mistakes.
func UsageText() string {
	return `Usage:

  etcd [flags]
    Run a member. Every --flag-name can also be given as ETCD_FLAG_NAME in the
    environment, but not both ways at once. Flags that etcd does not have use
    KEELSON_FLAG_NAME instead.

  etcd --config-file FILE
    Run a member as the YAML or JSON file says; other flags and environment
    variables are then ignored.

  etcd --version
    Print the version.

  etcd -h | --help
    Explain every flag.

  etcd gateway start
    Pass TCP connections on to the members of a cluster.

  etcd grpc-proxy start
    Answer gRPC clients in front of a cluster. Both explain their own flags
    with --help.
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

// writeWrapped writes words in indented lines that fit every terminal.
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
