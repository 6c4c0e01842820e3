package compat

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestTable runs the compatibility table in test/apitable against etcd, which proves that the expected
// responses match etcd's. The table belongs to the product's module, so its test binary runs as a
// separate process. That way etcd is built with the library versions of its own release.
//
// KEELSON_TABLE_REWRITE=1 writes etcd's responses into the table.
func TestTable(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "table.test.exe")
	build := exec.Command("go", "test", "-c", "-o", binary, "./test/apitable")
	build.Dir = filepath.Join("..", "..")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go test -c ./test/apitable: %v\n%s", err, out)
	}
	ask := func() ([]byte, error) {
		etcd := startEtcd(t, serverOptions{dir: filepath.Join(t.TempDir(), "etcd"), noSync: true})
		run := exec.CommandContext(t.Context(), binary, "-test.run=^TestTable$", "-test.v", "-test.timeout=20m")
		run.Dir = filepath.Join("..", "apitable")
		run.Env = append(cleanEnvironment(), "KEELSON_TABLE_TARGET="+strings.TrimPrefix(etcd.clientURL, "http://"))
		return run.CombinedOutput()
	}
	out, err := ask()
	if err != nil {
		// etcd starts a watcher before it has stored the watcher's options and sent "created". Historical
		// events that arrive in that window lack fragments or previous values. So run the table again; a row
		// that is really wrong fails both times.
		t.Logf("etcd is asked again:\n%s", failures(string(out)))
		out, err = ask()
	}
	if err != nil {
		t.Fatalf("etcd's responses differ from the table: %v\n%s", err, failures(string(out)))
	}
	if !strings.Contains(string(out), " rows") {
		t.Fatalf("the table did not run:\n%s", out)
	}
}

// failures removes the lines of successful tests from the output of a test binary.
func failures(out string) string {
	var kept []string
	for line := range strings.Lines(out) {
		if text := strings.TrimSpace(line); !strings.HasPrefix(text, "=== ") && !strings.HasPrefix(text, "--- PASS") {
			kept = append(kept, line)
		}
	}
	return strings.Join(kept, "")
}
