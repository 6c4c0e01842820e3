package golden

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"keelson/internal/base/vfs"
)

var update = flag.Bool("update", false, "rewrite the golden files; review the diff afterwards")

// maxBytes is the maximum size of a golden file.
const maxBytes = 16 << 20

// File fails the test if the got string differs from the contents of the named file. With -update, it rewrites
// the file.
func File(t *testing.T, name, got string) {
	t.Helper()
	if *update {
		if err := vfs.WriteFile(vfs.OS{}, name, []byte(got)); err != nil {
			t.Fatal(err)
		}
	}
	want, err := vfs.ReadFile(vfs.OS{}, name, maxBytes)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s differs, go test -update rewrites it\n%s", name, firstDifference(string(want), got))
	}
}

func firstDifference(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	for i := range w {
		if i >= len(g) || w[i] != g[i] {
			from := max(0, i-3)
			return fmt.Sprintf("line %d\nwant:\n%s\ngot:\n%s", i+1,
				strings.Join(w[from:min(len(w), i+5)], "\n"), strings.Join(g[from:min(len(g), i+5)], "\n"))
		}
	}
	return "got has more lines"
}

// Scripts runs a subtest for each file testdata/*.txt. A script contains commands and their expected
// output. The play function runs a script and returns the script with the actual output filled in.
func Scripts(t *testing.T, play func(t *testing.T, script string) string) {
	names, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(names) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txt"), func(t *testing.T) {
			script, err := vfs.ReadFile(vfs.OS{}, name, maxBytes)
			if err != nil {
				t.Fatal(err)
			}
			File(t, name, play(t, string(script)))
		})
	}
}

// Cases runs a script of cases that are separated by blank lines:
//
//	# comment
//	command
//	----
//	output
//
// The run function receives the lines of a command and returns its output, which must consist of complete lines.
func Cases(script string, run func(command []string) string) string {
	var out []string
	for _, block := range strings.Split(strings.TrimSpace(script), "\n\n") {
		text, _, _ := strings.Cut(strings.TrimSpace(block), "\n----")
		var command []string
		for _, line := range strings.Split(text, "\n") {
			if !strings.HasPrefix(line, "#") {
				command = append(command, line)
			}
		}
		if len(command) > 0 {
			text = strings.TrimSuffix(text+"\n----\n"+run(command), "\n")
		}
		out = append(out, text)
	}
	return strings.Join(out, "\n\n") + "\n"
}
