package etcdctl

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"keelson/internal/base/clock"
	"keelson/internal/testing/golden"
)

// TestCommands runs the command lines of testdata/*.txt with the fake server and compares the
// output. A file has these lines:
//
//	# comment
//	% NAME=value             an environment variable for the next command
//	! interrupt              the next command is interrupted after its first output
//	! auth WORD              the server has no-user, no-role or ungranted-role when auth is enabled
//	! operations WORD        the server is etcd, or has keelson.v1.Operations but is off, or on
//	$ get alpha -w json      the command; it is split like a line of txn
//	< text                   a line of its stdin
//
// Each command is followed by its results, which the -update flag rewrites:
//
//	> Range {...}            a request to the server
//	  text                   a line of stdout
//	E text                   a line of stderr
//	Q "bytes"                stdout that is not text
//	rc 4                     the exit code, if not 0
func TestCommands(t *testing.T) { golden.Scripts(t, runScenario) }

type scenarioStep struct {
	env       []string
	interrupt bool
	args      []string
	stdin     string
}

// runScenario returns the text with the current output.
func runScenario(t *testing.T, text string) string {
	fake := newFakeServer(t)
	dir := t.TempDir()
	var out strings.Builder
	var step scenarioStep
	pending := false // the next lines may be stdin of a command
	flush := func() {
		if pending {
			out.WriteString(runStep(t, fake, dir, step))
			out.WriteString("\n")
			step, pending = scenarioStep{}, false
		}
	}
	for _, line := range strings.Split(text, "\n") {
		kind, rest, _ := strings.Cut(line, " ")
		if kind == "<" {
			step.stdin += rest + "\n"
			out.WriteString(line + "\n")
			continue
		}
		if kind == "#" || kind == "%" || kind == "!" || kind == "$" {
			flush()
			out.WriteString(line + "\n")
		}
		switch kind {
		case "%":
			step.env = append(step.env, rest)
		case "!":
			if mode, found := strings.CutPrefix(rest, "auth "); found {
				fake.auth.rootUserMissing, fake.auth.rootGranted = mode == "no-user", false
				fake.auth.rootRoleExists = mode == "ungranted-role"
			} else if mode, found := strings.CutPrefix(rest, "operations "); found {
				fake.operations.etcd, fake.operations.off = mode == "etcd", mode == "off"
			} else {
				step.interrupt = true
			}
		case "$":
			words, err := splitWords(strings.ReplaceAll(rest, "$DIR", dir))
			if err != nil {
				t.Fatalf("splitting %q into words: %v", line, err)
			}
			step.args, pending = words, true
		}
	}
	flush()
	return strings.TrimRight(out.String(), "\n") + "\n"
}

func runStep(t *testing.T, fake *fakeServer, dir string, step scenarioStep) string {
	interrupts := make(chan struct{}, 1)
	stdout := &triggerBuffer{trigger: func() {}}
	if step.interrupt {
		stdout.trigger = func() { interrupts <- struct{}{} }
	}
	var stderr bytes.Buffer
	args := step.args
	line := strings.Join(args, " ")
	if !strings.Contains(line, "timeout") && !strings.Contains(line, "--debug") { // timeouts of a busy machine are ignored
		args = append([]string{"--command-timeout=1m", "--dial-timeout=1m"}, args...)
	}
	if !strings.Contains(line, "--endpoints") && !strings.Contains(strings.Join(step.env, " "), "ENDPOINTS") {
		args = append([]string{"--endpoints=demo:2379"}, args...)
	}
	rc := Main(args, Process{
		Stdin: strings.NewReader(step.stdin), Stdout: stdout, Stderr: &stderr,
		Environ:     append([]string{"PATH=" + os.Getenv("PATH")}, step.env...),
		Clock:       frozenClock{},
		Interrupts:  func() <-chan struct{} { return interrupts },
		DialOptions: fake.dialOptions(),
	})

	var out strings.Builder
	clean := strings.NewReplacer(dir, "$DIR")
	for _, call := range fake.takeCalls() {
		fmt.Fprintf(&out, "> %s\n", call)
	}
	if text := stdout.buf.String(); printable(text) {
		writeLines(&out, "  ", clean.Replace(text))
	} else {
		fmt.Fprintf(&out, "Q %s\n", strconv.QuoteToASCII(text))
	}
	writeLines(&out, "E ", caller.ReplaceAllString(clean.Replace(stderr.String()), `"caller":"FILE"`))
	if rc != 0 {
		fmt.Fprintf(&out, "rc %d\n", rc)
	}
	return out.String()
}

var caller = regexp.MustCompile(`"caller":"[^"]*"`)

func writeLines(out *strings.Builder, prefix, text string) {
	if text == "" {
		return
	}
	for _, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		fmt.Fprintf(out, "%s%s\n", prefix, line)
	}
	if !strings.HasSuffix(text, "\n") {
		fmt.Fprintf(out, "%s(no newline at the end)\n", prefix)
	}
}

func printable(text string) bool {
	return utf8.ValidString(text) &&
		!strings.ContainsFunc(text, func(r rune) bool { return r < ' ' && r != '\n' && r != '\t' })
}

// triggerBuffer calls trigger at the first write.
type triggerBuffer struct {
	buf     bytes.Buffer
	once    sync.Once
	trigger func()
}

func (b *triggerBuffer) Write(p []byte) (int, error) {
	b.once.Do(b.trigger)
	return b.buf.Write(p)
}

// frozenClock has a fixed time. Its timers have fired already.
type frozenClock struct{}

func (frozenClock) Now() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC) }

func (frozenClock) NewTimer(time.Duration) clock.Timer {
	fired := make(chan time.Time, 1)
	fired <- time.Time{}
	return firedTimer(fired)
}

func (frozenClock) AfterFunc(_ time.Duration, f func()) func() bool {
	go f()
	return func() bool { return false }
}

// NewTicker returns a ticker without ticks: scenarios must not depend on their number.
func (frozenClock) NewTicker(time.Duration) clock.Ticker { return silentTicker{} }

type silentTicker struct{}

func (silentTicker) C() <-chan time.Time { return nil }
func (silentTicker) Stop()               {}

type firedTimer chan time.Time

func (f firedTimer) C() <-chan time.Time    { return f }
func (firedTimer) Stop() bool               { return false }
func (firedTimer) Reset(time.Duration) bool { return false }
