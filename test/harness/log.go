package harness

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"
)

// A Log collects the output of a process, so that a test can search it or wait for a line. It is safe for
// concurrent use.
type Log struct {
	mu      sync.Mutex
	text    []byte
	ended   bool
	changed chan struct{} // closed and replaced on every change
}

// NewLog returns an empty log.
func NewLog() *Log { return &Log{changed: make(chan struct{})} }

// Write appends to the log. It never fails.
func (l *Log) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, b...)
	l.notifyLocked()
	return len(b), nil
}

// End marks the output as complete, which makes [Log.Await] stop waiting.
func (l *Log) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
	l.notifyLocked()
}

func (l *Log) notifyLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Find returns the first complete line so far that contains text.
func (l *Log) Find(text string) (line string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.findLocked(text)
}

func (l *Log) findLocked(text string) (line string, ok bool) {
	i := bytes.Index(l.text, []byte(text))
	if i < 0 {
		return "", false
	}
	from := bytes.LastIndexByte(l.text[:i], '\n') + 1
	to := bytes.IndexByte(l.text[i:], '\n')
	if to < 0 {
		return "", false
	}
	return string(l.text[from : i+to]), true
}

// Await waits for the first complete line that contains text. The ok result is false if the output ended
// without such a line. Await fails the test after [Timeout].
func (l *Log) Await(t testing.TB, text string) (line string, ok bool) {
	t.Helper()
	timeout := time.After(Timeout)
	for {
		l.mu.Lock()
		line, found := l.findLocked(text)
		ended, changed := l.ended, l.changed
		l.mu.Unlock()
		if found || ended {
			return line, found
		}
		select {
		case <-changed:
		case <-timeout:
			t.Fatalf("%s was not logged within %v:\n%s", text, Timeout, l.Tail(20))
		}
	}
}

// String returns the output so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}

// Tail returns the last n lines.
func (l *Log) Tail(n int) string {
	lines := strings.SplitAfter(l.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-n-1):], "")
}
