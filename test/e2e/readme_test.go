package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestReadmeEmbedExample checks that the README's instructions for package embed work in a module
// outside this repository. Like a user, it runs "go mod tidy", which may download modules.
func TestReadmeEmbedExample(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles the server again as a dependency of another module")
	}
	t.Parallel()
	readme := string(must(os.ReadFile(filepath.Join(repoRoot, "README.md")))(t))

	// The README expects the clone next to the user's module.
	parent := t.TempDir()
	if err := os.Symlink(must(filepath.Abs(repoRoot))(t), filepath.Join(parent, "keelson")); err != nil {
		t.Fatal(err)
	}
	module := filepath.Join(parent, "example")
	if err := os.Mkdir(module, 0o700); err != nil {
		t.Fatal(err)
	}
	runGo := func(args ...string) string {
		t.Helper()
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = module
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off")
		cmd.Stderr = &stderr
		stdout, err := cmd.Output()
		if err != nil {
			t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, stderr.String())
		}
		return string(stdout)
	}
	runGo("mod", "init", "example")
	goMod := string(must(os.ReadFile(filepath.Join(module, "go.mod")))(t))
	files := map[string]string{
		"go.mod":  goMod + fencedBlock(t, readme, "go.mod"),
		"main.go": fencedBlock(t, readme, "go"),
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(module, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	runGo("mod", "tidy")
	got := runGo("run", "-trimpath", ".")
	if want := "hello\n"; got != want {
		t.Errorf("the example printed %q, want %q", got, want)
	}
}

// fencedBlock returns the content of the first code block in page that has the given language.
func fencedBlock(t *testing.T, page, language string) string {
	t.Helper()
	_, rest, found := strings.Cut(page, "\n```"+language+"\n")
	if !found {
		t.Fatalf("the page has no %s code block", language)
	}
	block, _, _ := strings.Cut(rest, "```")
	return block
}
