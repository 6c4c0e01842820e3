package lifecycle

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func newGuard() (g *Guard, logs *observer.ObservedLogs, count *int) {
	core, logs := observer.New(zap.InfoLevel)
	count = new(int)
	return &Guard{Logger: zap.New(core), Count: func() { *count++ }}, logs, count
}

func failOnKey() error { panic("key /confidential") }

// panicOf returns the value that f panics with, or nil.
func panicOf(f func()) (reason any) {
	defer func() { reason = recover() }()
	f()
	return nil
}

func TestGuardReportsPanics(t *testing.T) {
	for _, hideKeys := range []bool{false, true} {
		g, logs, count := newGuard()
		g.HideKeys = hideKeys
		err := g.Do("task", func() error { return io.EOF })
		if !errors.Is(err, io.EOF) || *count != 0 {
			t.Errorf("without a panic: got %v and count %d, want EOF and 0", err, *count)
		}
		err = g.Do("task", failOnKey)
		if !errors.Is(err, ErrPanicked) || *count != 1 || logs.Len() != 1 {
			t.Fatalf("with a panic: got %v, count %d and %d log lines, want ErrPanicked, 1 and 1", err, *count, logs.Len())
		}
		line := fmt.Sprint(logs.All()[0].ContextMap())
		if !strings.Contains(line, "failOnKey") || strings.Contains(line, "confidential") == hideKeys {
			t.Errorf("HideKeys=%v: logged %s, want the stack, and the key unless it is hidden", hideKeys, line)
		}
	}
}

func TestNilGuardDoesNotRecover(t *testing.T) {
	var g *Guard
	if panicOf(func() { _ = g.Do("task", failOnKey) }) == nil {
		t.Error("a nil Guard recovered a panic, want it passed on")
	}
}

func TestGuardAbortsResponse(t *testing.T) {
	for reason, wantCount := range map[error]int{io.EOF: 1, http.ErrAbortHandler: 0} {
		g, _, count := newGuard()
		h := g.Handler("page", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(reason) }))
		got := panicOf(func() { h.ServeHTTP(httptest.NewRecorder(), nil) })
		if got != http.ErrAbortHandler || *count != wantCount {
			t.Errorf("panic(%v): got %v and count %d, want ErrAbortHandler and %d", reason, got, *count, wantCount)
		}
	}
}
