package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"text/tabwriter"
	"time"
)

var (
	only    = flag.String("only", "", "run only the bugs whose name or file matches this regular expression")
	allowed = flag.Int("allow", 0, "how many bugs may be missed")
	limit   = flag.Duration("limit", 5*time.Minute, "timeout for each run of go test")
	check   = flag.Bool("check", false, "only check whether all bugs still apply and build")
	verbose = flag.Bool("v", false, "print the output of the tests")
)

// Results of a bug.
const (
	caught = "caught"
	missed = "MISSED"
	stale  = "STALE"   // it no longer applies, or no longer builds
	fits   = "applies" // it was only checked
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		stop()
		os.Exit(1)
	}
}

// run tries the selected bugs, one after the other.
func run(ctx context.Context) error {
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	all, err := readBugs("test/mutants/bugs/*.diff")
	if err != nil {
		return err
	}
	var bugs []*bug
	for _, b := range all {
		if wanted.MatchString(b.name) || wanted.MatchString(b.where) {
			bugs = append(bugs, b)
		}
	}
	if len(bugs) == 0 {
		return errors.New("no bug matches; check -only, and run this command from the repository root")
	}
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := copyTree(ctx, dir); err != nil {
		return err
	}
	t := tree{dir: dir, clean: map[string]error{}}
	count := map[string]int{}
	table := new(bytes.Buffer)
	w := tabwriter.NewWriter(table, 0, 0, 2, ' ', 0)
	for i, b := range bugs {
		fmt.Printf("%d/%d %s: %s\n", i+1, len(bugs), b.name, b.breaks)
		start := time.Now()
		result, by, err := t.try(ctx, b)
		if err != nil {
			return err
		}
		took := time.Since(start).Round(time.Second)
		fmt.Printf("     %s %s (%v)\n", result, by, took)
		count[result]++
		fmt.Fprintf(w, "%s\t%s\t%v\t%s\n", result, b.name, took, strings.SplitN(by, "\n", 2)[0])
	}
	w.Flush()
	fmt.Printf(
		"\n%s\n%d bugs: %d caught, %d missed, %d stale\n",
		table,
		len(bugs),
		count[caught],
		count[missed],
		count[stale],
	)
	switch {
	case count[stale] > 0:
		return errors.New("stale bugs no longer fit the code: correct their lines, see docs/develop/testing.md")
	case count[missed] > *allowed:
		return fmt.Errorf("%d bugs are missed, %d are allowed", count[missed], *allowed)
	}
	return nil
}

// copyTree copies the files of the working tree, except for ignored ones.
func copyTree(ctx context.Context, dir string) error {
	names, err := exec.CommandContext(ctx, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").Output()
	if err != nil {
		return fmt.Errorf("git ls-files: %w", err)
	}
	for _, name := range strings.Split(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		text, err := os.ReadFile(name)
		if errors.Is(err, os.ErrNotExist) {
			continue // deleted, but not committed yet
		}
		if err != nil {
			return err
		}
		to := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(to, text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// tree is the copy of the source.
type tree struct {
	dir   string
	clean map[string]error // results of tests without a bug
}

// try applies a bug, runs its tests and reverts the bug. by names the test that caught the bug, or says
// why the bug is stale. The result is meaningless if err is not nil.
func (t *tree) try(ctx context.Context, b *bug) (result, by string, err error) {
	if !*check {
		for _, args := range b.tests {
			if err := t.passes(ctx, args); err != nil {
				return "", "", err
			}
		}
	}
	undo, err := b.apply(t.dir)
	defer func() { err = errors.Join(err, undo()) }()
	if err != nil {
		return stale, err.Error(), nil
	}
	for _, c := range b.changes {
		if out, err := t.command(ctx, "build", "-o", os.DevNull, "./"+path.Dir(c.file)); err != nil {
			return stale, "it does not build: " + out, ctx.Err()
		}
	}
	if *check {
		return fits, "", nil
	}
	for _, args := range b.tests {
		out, err := t.test(ctx, args)
		if ctx.Err() != nil {
			return "", "", ctx.Err()
		}
		if err != nil && isSlow(out, *limit) {
			return missed, "the tests take longer than -limit: " + args[0], nil
		}
		if err != nil {
			return caught, failedTest(out) + " in " + args[0], nil
		}
	}
	return missed, "by all tests", nil
}

// passes checks that a test passes without any bug. It caches the result for each test.
func (t *tree) passes(ctx context.Context, args []string) error {
	key := strings.Join(args, " ")
	err, known := t.clean[key]
	if !known {
		var out string
		if out, err = t.test(ctx, args); err != nil {
			err = fmt.Errorf("go test %s fails without any bug: %w\n%s", key, err, out)
		}
		t.clean[key] = err
	}
	return err
}

func (t *tree) test(ctx context.Context, args []string) (string, error) {
	return t.command(ctx, append([]string{"test", "-vet=off", "-failfast", "-timeout", limit.String()}, args...)...)
}

func (t *tree) command(ctx context.Context, args ...string) (string, error) {
	c := exec.CommandContext(ctx, "go", args...)
	c.Dir = t.dir
	// With -trimpath the build cache does not depend on the directory of the copy.
	c.Env = append(c.Environ(), "GOFLAGS="+strings.TrimSpace(os.Getenv("GOFLAGS")+" -trimpath"))
	c.Cancel = func() error { return c.Process.Signal(os.Interrupt) }
	c.WaitDelay = 10 * time.Second
	out, err := c.CombinedOutput()
	if *verbose {
		fmt.Printf("go %s\n%s", strings.Join(args, " "), out)
	}
	return string(out), err
}

// isSlow reports whether go test timed out only because the machine is busy, which it infers from the
// running test having started recently.
func isSlow(out string, limit time.Duration) bool {
	running := regexp.MustCompile(
		`panic: test timed out after .*\n\s*running tests:\n\s*\S+ \((\S+)\)`,
	).FindStringSubmatch(out)
	if running == nil {
		return false
	}
	took, err := time.ParseDuration(running[1])
	return err == nil && took < limit/2
}

// failedTest finds the name of the innermost test that failed.
func failedTest(out string) string {
	names := regexp.MustCompile(`--- FAIL: (\S+)`).FindAllStringSubmatch(out, -1)
	switch {
	case len(names) > 0:
		return names[len(names)-1][1]
	case strings.Contains(out, "panic: test timed out"):
		return "a test that hangs"
	case strings.Contains(out, "panic: "):
		return "a panic"
	}
	return "go test"
}
