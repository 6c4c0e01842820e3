package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// An event is one line of "go test -json". See "go doc cmd/test2json".
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64
}

// A report collects the results of all suites. It is safe for concurrent use.
//
// Only tests without subtests are counted as passed, so a test whose subtests were all skipped does
// not look as if it had run.
type report struct {
	mu      sync.Mutex
	out     io.Writer
	running map[*packageRun]bool
	passed  int
	failed  []string
	skipped map[string][]string // test names by reason
}

// A packageRun is the state of one test binary.
type packageRun struct {
	name     string
	output   map[string][]string // by unfinished test; "" is the package's own output
	hasChild map[string]bool     // tests that have subtests
	failed   []string
	passed   int
	skipped  int
}

func newReport(out io.Writer) *report {
	return &report{out: out, running: map[*packageRun]bool{}, skipped: map[string][]string{}}
}

// read consumes the output of one "go test -json" and reports whether a package failed.
func (r *report) read(in io.Reader) (sawFailure bool) {
	packages := map[string]*packageRun{}
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return sawFailure
		}
		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			e = event{Output: string(line)}
		}
		if e.Package != "" && packages[e.Package] == nil {
			packages[e.Package] = &packageRun{name: e.Package, output: map[string][]string{}, hasChild: map[string]bool{}}
		}
		r.handle(packages[e.Package], e)
		if e.Action == "fail" && e.Test == "" {
			sawFailure = true
		}
	}
}

func (r *report) handle(p *packageRun, e event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p == nil { // output of the compiler or the go command
		fmt.Fprint(r.out, e.Output)
		return
	}
	switch e.Action {
	case "start":
		r.running[p] = true
	case "run":
		for i, c := range e.Test {
			if c == '/' {
				p.hasChild[e.Test[:i]] = true
			}
		}
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			p.output[e.Test] = append(p.output[e.Test], e.Output)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.finishPackage(p, e)
		} else {
			r.finishTest(p, e)
		}
	}
}

func (r *report) finishTest(p *packageRun, e event) {
	output := p.output[e.Test]
	delete(p.output, e.Test)
	name := p.name + " " + e.Test
	switch {
	case e.Action == "fail":
		fmt.Fprintf(r.out, "\nFAIL  %s\n%s", name, strings.Join(output, ""))
		// A failing subtest also fails its parents, which need not be listed again.
		if !slices.ContainsFunc(p.failed, func(f string) bool { return strings.HasPrefix(f, name+"/") }) {
			p.failed = append(p.failed, name)
		}
	case e.Action == "skip":
		reason := skipReason(output)
		r.skipped[reason] = append(r.skipped[reason], name)
		p.skipped++
	case !p.hasChild[e.Test]:
		p.passed++
	}
}

func (r *report) finishPackage(p *packageRun, e event) {
	delete(r.running, p)
	status := "ok"
	switch {
	case e.Action == "fail":
		status = "FAIL"
		// After a panic or a timeout, the explanation is in the output of tests that never finished.
		for _, test := range slices.Sorted(maps.Keys(p.output)) {
			fmt.Fprint(r.out, strings.Join(p.output[test], ""))
		}
		if len(p.failed) == 0 {
			p.failed = []string{p.name + " (did not compile, crashed or timed out)"}
		}
	case p.passed == 0 && p.skipped == 0:
		return
	case p.passed == 0:
		status = "skip"
	}
	r.passed += p.passed
	r.failed = append(r.failed, p.failed...)
	took := fmt.Sprintf("%.1fs", e.Elapsed)
	if slices.ContainsFunc(p.output[""], func(line string) bool { return strings.Contains(line, "\t(cached)") }) {
		took = "cached"
	}
	fmt.Fprintf(r.out, "%-5s %-52s %7s\n", status, p.name, took)
}

// logLine matches the first line of a message from t.Log or t.Skip.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

// skipReason returns the last message that a skipped test logged.
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		if m := logLine.FindStringSubmatch(line); m != nil {
			return m[1]
		}
	}
	return "no reason given"
}

// addFailure records a failure that belongs to no package.
func (r *report) addFailure(name, output string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, "\nFAIL  %s\n%s\n", name, output)
	r.failed = append(r.failed, name)
}

func (r *report) printProgress(elapsed time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	for p := range r.running {
		names = append(names, p.name)
	}
	slices.Sort(names)
	activity := "compiling"
	if len(names) > 0 {
		activity = "running " + strings.Join(names, ", ")
	}
	fmt.Fprintf(r.out, "...   %v: %s\n", elapsed.Round(time.Second), activity)
}

// maxSkippedNames is how many tests the summary names for each reason.
const maxSkippedNames = 4

func (r *report) printSummary(elapsed time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	skipped := 0
	for _, reason := range slices.Sorted(maps.Keys(r.skipped)) {
		names := r.skipped[reason]
		skipped += len(names)
		fmt.Fprintf(r.out, "\nSkipped (%d): %s\n", len(names), reason)
		for _, name := range names[:min(len(names), maxSkippedNames)] {
			fmt.Fprintf(r.out, "    %s\n", name)
		}
		if len(names) > maxSkippedNames {
			fmt.Fprintf(r.out, "    and %d more\n", len(names)-maxSkippedNames)
		}
	}
	if len(r.failed) > 0 {
		fmt.Fprintf(r.out, "\nFailed (%d):\n    %s\n", len(r.failed), strings.Join(r.failed, "\n    "))
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped in %v\n",
		r.passed, len(r.failed), skipped, elapsed.Round(time.Second))
}
