package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"keelson/test/harness"
)

// columns is the maximum width of help output, chosen to fit a standard terminal.
const columns = 80

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// TestPages makes the pages from freshly built programs, and checks their help.
func TestPages(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
		harness.Program(t, name)
	}
	bin, out := harness.BinDir(), t.TempDir()
	if err := run(bin, out); err != nil {
		t.Fatal(err)
	}
	for name, has := range map[string][]string{
		"etcd": {
			"\\-\\-listen\\-client\\-urls", "etcd is the server", "Keelson 3.7.", ".SH GATEWAY START\n",
			".SH GRPC-PROXY START\n",
		},
		"etcdctl": {".SH GET\n", ".SH ENDPOINT STATUS\n", ".SH USER GRANT-ROLE\n", "\\-\\-command\\-timeout"},
		"etcdutl": {".SH SNAPSHOT RESTORE\n", ".SH DUMP WAL\n"},
	} {
		b, err := os.ReadFile(filepath.Join(out, name+".1"))
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range has {
			if !strings.Contains(string(b), want) {
				t.Errorf("%s.1 lacks %q", name, want)
			}
		}
		t.Run("groff "+name, func(t *testing.T) { formats(t, filepath.Join(out, name+".1")) })
	}
	for _, p := range programs() {
		checkHelp(t, bin, p.name, nil)
		for _, line := range p.extra {
			if words, ok := strings.CutSuffix(line, " --help"); ok {
				checkHelp(t, bin, p.name, strings.Fields(words))
			}
		}
	}
}

// formats checks a page with groff, if it is installed.
func formats(t *testing.T, page string) {
	t.Helper()
	tool, err := exec.LookPath("groff")
	if err != nil {
		t.Skip("groff is not installed here")
	}
	if text, err := exec.Command(
		tool,
		"-man",
		"-Tascii",
		"-ww",
		"-z",
		page,
	).CombinedOutput(); err != nil ||
		len(text) > 0 {
		t.Errorf("groff: %v\n%s", err, text)
	}
}

// checkHelp checks that each help text fits the terminal, has a usage line, and lists only commands that exist.
func checkHelp(t *testing.T, bin, name string, words []string) {
	t.Helper()
	text, err := say(bin, name, append(slices.Clone(words), "--help")...)
	if err != nil {
		t.Fatal(err)
	}
	command := strings.Join(append([]string{name}, words...), " ")
	if !strings.Contains(text, "Usage:") {
		t.Errorf("%s --help does not say how it is used:\n%s", command, text)
	}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		// A default value cannot be wrapped. etcdutl prints one line per flag, as etcd's etcdutl does.
		if utf8.RuneCountInString(line) > columns && name != "etcdutl" &&
			!strings.HasPrefix(line, "  --log-rotation-config-json '") {
			t.Errorf("%s --help is too wide: %s", command, line)
		}
		if strings.TrimRight(line, " \t") != line {
			t.Errorf("%s --help has blanks at the end of %q", command, line)
		}
	}
	if name == "etcd" {
		return
	}
	for _, sub := range commands(text) {
		if sub != "help" {
			checkHelp(t, bin, name, append(slices.Clone(words), sub))
		}
	}
}

func TestEscape(t *testing.T) {
	if got := escape(".a\\b --c\n'd"); got != "\\&.a\\eb \\-\\-c\n\\&'d" {
		t.Errorf("escape() = %q, want backslashes, hyphens and leading control characters escaped", got)
	}
}
