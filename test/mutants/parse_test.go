package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const example = `Comments stand before the first bug.

== first: two places in one file
test ./p -run TestA
test ./q
diff --git a/p/x.go b/p/x.go
index 1..2 100644
--- a/p/x.go
+++ b/p/x.go
@@ -1,3 +1,3 @@
 one
-two
+TWO
@@ -7 +7 @@
-four
== second: a file without names from git
test ./p
+++ p/x.go
+zero
 one
`

func TestParseAndApply(t *testing.T) {
	bugs, err := parse("x.diff", example)
	if err != nil {
		t.Fatal(err)
	}
	if len(bugs) != 2 || len(bugs[0].tests) != 2 || bugs[0].tests[0][2] != "TestA" ||
		bugs[0].breaks != "two places in one file" {
		t.Fatalf("parse returned unexpected bugs: %+v", bugs)
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "p", "x.go")
	const before = "one\ntwo\nthree\nfour\n"
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"one\nTWO\nthree\n", "zero\none\ntwo\nthree\nfour\n"} {
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		undo, err := bugs[i].apply(dir)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Errorf("%s makes %q, want %q", bugs[i].name, got, want)
		}
		if err := undo(); err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(file); string(got) != before {
			t.Errorf("%s left the file as %q, want %q", bugs[i].name, got, before)
		}
	}
	if err := os.WriteFile(file, []byte("one\none\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := bugs[1].apply(dir); err == nil || !strings.Contains(err.Error(), "more than once") {
		t.Errorf("lines that are there twice: %v", err)
	}
}

func TestBadLists(t *testing.T) {
	for _, text := range []string{
		"== no title\n", "== a: b\n+++ x\n-y\n", "== a: b\ntest ./x\n", "== a: b\ntest ./x\nnonsense\n",
	} {
		if _, err := parse("x.diff", text); err == nil {
			t.Errorf("parse(%q) succeeded, want an error", text)
		}
	}
}

// TestBugsAreWellFormed checks that every bug parses and still applies to the source. It neither writes files nor
// compiles them; `make -C test mutants ARGS=-check` also checks that the bugs compile.
func TestBugsAreWellFormed(t *testing.T) {
	bugs, err := readBugs("bugs/*.diff")
	if err != nil {
		t.Fatal(err)
	}
	if len(bugs) == 0 {
		t.Fatal("found no bugs in bugs/*.diff")
	}
	for _, b := range bugs {
		if err := applyInMemory(b, filepath.Join("..", "..")); err != nil {
			t.Errorf("%s: update %s to match the source: %v", b.where, b.name, err)
		}
	}
}

// applyInMemory applies the changes of b, in order, to in-memory copies of the files under root.
func applyInMemory(b *bug, root string) error {
	files := map[string]string{}
	for _, c := range b.changes {
		if _, ok := files[c.file]; !ok {
			text, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(c.file)))
			if err != nil {
				return err
			}
			files[c.file] = string(text)
		}
		changed, err := c.apply(files[c.file])
		if err != nil {
			return err
		}
		files[c.file] = changed
	}
	return nil
}

// TestIsSlow checks that a timeout counts as catching a bug only if the running test had not just started.
func TestIsSlow(t *testing.T) {
	const timeout = "panic: test timed out after 4m0s\n\trunning tests:\n\t\tTestOne/part (%s)\n\ngoroutine 7 [running]:\n"
	for out, want := range map[string]bool{
		fmt.Sprintf(timeout, "2s"): true, fmt.Sprintf(timeout, "3m59s"): false, "--- FAIL: TestOne (2s)\n": false,
	} {
		if got := isSlow(out, 4*time.Minute); got != want {
			t.Errorf("isSlow(%q) = %v, want %v", out, got, want)
		}
	}
}
