// Command man generates the manual pages etcd.1, etcdctl.1 and etcdutl.1 from the programs' --help output, so
// that the two cannot diverge:
//
//	go run ./packaging/man -bin bin -out dist/man
package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

func main() {
	bin := flag.String("bin", "bin", "directory with the three programs")
	out := flag.String("out", "dist/man", "directory for the pages")
	flag.Parse()
	if err := run(*bin, *out); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(bin, out string) error {
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	for _, p := range programs() {
		text, err := page(bin, p)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(out, p.name+".1"), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// program holds the parts of a manual page that do not come from the program's help.
type program struct {
	name, purpose, about string
	extra                []string // further command lines whose output belongs in the page
	seeAlso              string
}

func programs() []program {
	return []program{
		{
			"etcd",
			"distributed, consistent key-value store",
			"etcd is the server of Keelson, a drop-in replacement for etcd 3.7. Every flag can also be set with an " +
				"environment variable: --data-dir becomes ETCD_DATA_DIR. Keelson's own flags use the prefix " +
				"KEELSON_ instead. With --config-file, other flags and variables are ignored.",
			[]string{"gateway start --help", "grpc-proxy start --help"},
			"etcdctl(1), etcdutl(1)",
		},
		{
			"etcdctl",
			"command-line client for Keelson and etcd",
			"etcdctl reads and writes keys and manages members, leases, alarms, users and roles. " +
				"Every flag listed by \"etcdctl options\" can also be set with an environment variable: " +
				"--dial-timeout becomes ETCDCTL_DIAL_TIMEOUT.",
			[]string{"options"},
			"etcd(1), etcdutl(1)",
		},
		{
			"etcdutl",
			"works on the files of a stopped member",
			"etcdutl restores snapshots and backups, verifies and inspects data directories, and converts " +
				"etcd data directories to Keelson's format. It does not need a running server.",
			nil,
			"etcd(1), etcdctl(1)",
		},
	}
}

// page returns a manual page.
func page(bin string, p program) (string, error) {
	version, err := say(bin, p.name, versionArgs(p.name)...)
	if err != nil {
		return "", err
	}
	number := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(version)
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"Keelson %s\" \"User Commands\"\n", strings.ToUpper(p.name), number)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", p.name, escape(p.purpose))
	fmt.Fprintf(&b, ".SH DESCRIPTION\n%s\n", escape(p.about))
	if err := describe(&b, bin, p.name, nil); err != nil {
		return "", err
	}
	for _, line := range p.extra {
		text, err := say(bin, p.name, strings.Fields(line)...)
		if err != nil {
			return "", err
		}
		section(&b, ".SH "+strings.ToUpper(strings.TrimSuffix(line, " --help")), text)
	}
	fmt.Fprintf(&b, ".SH SEE ALSO\n%s\n", p.seeAlso)
	return b.String(), nil
}

func versionArgs(name string) []string {
	if name == "etcd" {
		return []string{"--version"}
	}
	return []string{"version"}
}

// describe adds the help of a command and of its subcommands.
func describe(b *strings.Builder, bin, name string, words []string) error {
	text, err := say(bin, name, append(words[:len(words):len(words)], "--help")...)
	if err != nil {
		return err
	}
	title := ".SH USAGE"
	if len(words) > 0 {
		title = ".SH " + strings.ToUpper(strings.Join(words, " "))
	}
	section(b, title, text)
	if name == "etcd" {
		// The usage text of etcd lists no commands; see the comment on programs.
		return nil
	}
	for _, sub := range commands(text) {
		if sub == "help" || sub == "options" {
			continue
		}
		if err := describe(b, bin, name, append(words[:len(words):len(words)], sub)); err != nil {
			return err
		}
	}
	return nil
}

var (
	// A list of commands has a title such as "Available Commands:" or
	// "Key-value commands".
	listTitle = regexp.MustCompile(`(?i)^\S.*commands:?$`)
	listed    = regexp.MustCompile(`^  ([a-z][a-z-]*) +\S`)
)

// commands returns the commands that a help text lists.
func commands(help string) []string {
	var found []string
	within := false
	for line := range strings.Lines(help) {
		line = strings.TrimRight(line, "\n")
		if m := listed.FindStringSubmatch(line); within && m != nil {
			found = append(found, m[1])
			continue
		}
		within = listTitle.MatchString(line)
	}
	return found
}

// say runs a program and returns its stderr followed by its stdout. etcd prints its usage to stderr.
func say(bin, name string, args ...string) (string, error) {
	cmd := exec.Command(filepath.Join(bin, name), args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, errs.String())
	}
	return errs.String() + out.String(), nil
}

// section appends a titled section to b, preserving the line breaks in the text.
func section(b *strings.Builder, title, text string) {
	fmt.Fprintf(b, "%s\n.nf\n%s\n.fi\n", title, escape(strings.Trim(text, "\n")))
}

// escape escapes the characters that the man page formatter would interpret as commands.
func escape(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text)
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
			lines[i] = `\&` + line
		}
	}
	return strings.Join(lines, "\n")
}
