package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// bug is one change of the source and the tests that should notice it.
type bug struct {
	name, breaks string
	where        string     // file and line of the heading
	tests        [][]string // arguments of go test
	changes      []change
}

// change replaces old with new. old must be in the file exactly once.
type change struct{ file, old, new string }

// readBugs reads the bugs of all files that match a pattern.
func readBugs(pattern string) ([]*bug, error) {
	names, err := filepath.Glob(pattern)
	if err != nil {
		return nil, err
	}
	var all []*bug
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		bugs, err := parse(name, string(text))
		if err != nil {
			return nil, err
		}
		all = append(all, bugs...)
	}
	known := map[string]string{}
	for _, b := range all {
		if known[b.name] != "" {
			return nil, fmt.Errorf("%s: the bug at %s is also named %s", b.where, known[b.name], b.name)
		}
		known[b.name] = b.where
	}
	return all, nil
}

// parse reads bugs in the format of docs/develop/testing.md. It ignores the line numbers and old names that
// git writes.
func parse(name, text string) (all []*bug, err error) {
	var b *bug
	var file string
	var open *change
	end := func() {
		if open != nil {
			b.changes = append(b.changes, *open)
			open = nil
		}
	}
	for i, line := range strings.Split(text, "\n") {
		where := fmt.Sprintf("%s:%d", name, i+1)
		if heading, ok := strings.CutPrefix(line, "== "); ok {
			if b != nil {
				end()
			}
			title, breaks, ok := strings.Cut(heading, ": ")
			if !ok {
				return nil, fmt.Errorf("%s: a heading is == NAME: WHAT IT BREAKS", where)
			}
			b, file = &bug{name: title, breaks: breaks, where: where}, ""
			all = append(all, b)
			continue
		}
		if b == nil {
			continue // a comment on the whole file
		}
		switch {
		case strings.HasPrefix(line, "test "):
			b.tests = append(b.tests, strings.Fields(line)[1:])
		case strings.HasPrefix(line, "+++ "):
			end()
			file = strings.TrimPrefix(strings.TrimPrefix(line, "+++ "), "b/")
		case strings.HasPrefix(line, "--- "),
			strings.HasPrefix(line, "diff "),
			strings.HasPrefix(line, "index "),
			strings.HasPrefix(line, "@@"),
			line == "":
			end()
		case file != "" && strings.ContainsAny(line[:1], " -+"):
			if open == nil {
				open = &change{file: file}
			}
			if line[0] != '+' {
				open.old += line[1:] + "\n"
			}
			if line[0] != '-' {
				open.new += line[1:] + "\n"
			}
		default:
			return nil, fmt.Errorf("%s: line is neither part of a change nor a command: %s", where, line)
		}
	}
	if b != nil {
		end()
	}
	for _, b := range all {
		if len(b.tests) == 0 || len(b.changes) == 0 {
			return nil, fmt.Errorf("%s: %s needs a test line and a change", b.where, b.name)
		}
	}
	return all, nil
}

// apply makes the changes below a directory and returns what undoes them.
func (b *bug) apply(dir string) (undo func() error, err error) {
	before := map[string][]byte{}
	undo = func() error {
		for name, text := range before {
			if err := os.WriteFile(name, text, 0o600); err != nil {
				return err
			}
		}
		return nil
	}
	for _, c := range b.changes {
		name := filepath.Join(dir, filepath.FromSlash(c.file))
		text, err := os.ReadFile(name)
		if err != nil {
			return undo, err
		}
		changed, err := c.apply(string(text))
		if err != nil {
			return undo, err
		}
		if _, ok := before[name]; !ok {
			before[name] = text
		}
		if err := os.WriteFile(name, []byte(changed), 0o600); err != nil {
			return undo, err
		}
	}
	return undo, nil
}

// apply returns text with the change made. It fails unless the old lines occur in text exactly once.
func (c change) apply(text string) (string, error) {
	whole, old := "\n"+text, "\n"+c.old
	at := strings.Index(whole, old)
	if at < 0 {
		return "", fmt.Errorf("%s no longer has these lines:\n%s", c.file, c.old)
	}
	if strings.Contains(whole[at+1:], old) {
		return "", fmt.Errorf("%s has these lines more than once:\n%s", c.file, c.old)
	}
	return whole[1:at+1] + c.new + whole[at+len(old):], nil
}
