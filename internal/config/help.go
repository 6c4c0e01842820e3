package config

import (
	"fmt"
	"strings"
)

// introduction precedes the usage message for --help. Its flags fit on the first screen of a pager.
const introduction = `This is Keelson, a drop-in replacement for etcd. Most members need only:

  --name NAME                    this member's name, unique in the cluster
  --data-dir DIR                 where to store the data
  --listen-client-urls URLS      where to listen for clients
  --advertise-client-urls URLS   how clients reach this member
  --peers URLS                   the peer URLs of all members; once they run,
                                 'etcdctl cluster init' creates the cluster
  --certs-dir DIR                certificates for TLS, from 'etcdutl certs'
  --auto-compaction-retention D  how much history to keep, such as 1h
  --quota-backend-bytes N        the limit on data and history (default: 2 GiB)
  --backup-url URL               where to store automatic backups
  --encryption-key file:PATH     the key that encrypts the data directory
  --listen-console-urls URLS     where to serve the web console
  --listen-metrics-urls URLS     where to serve metrics and health checks

etcd's flags, such as --initial-cluster, work too. All flags are listed below.

`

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
