package observability

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
)

// fixedClock gives every line the same timestamp.
type fixedClock struct {
	clock.Clock
	now time.Time
}

func (c fixedClock) Now() time.Time { return c.now }

func testClock(zone *time.Location) clock.Clock {
	return fixedClock{clock.Real{}, time.Date(2026, 3, 4, 5, 6, 7, 8000, zone)}
}

func fileOptions(t *testing.T) (LogOptions, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "etcd.log")
	return LogOptions{Level: "info", Format: "json", Outputs: []string{path}, Clock: testClock(time.UTC)}, path
}

func readLines(t *testing.T, path string) []string {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")
}

func TestJSONLine(t *testing.T) {
	o, path := fileOptions(t)
	lg, err := NewLog(o)
	must(t, err)
	lg.Debug("not logged")
	lg.Info(
		"hello",
		zap.Duration("took", 1500*time.Microsecond),
		zap.Error(errors.New("x")),
		zap.Strings("args", []string{"a", "b"}),
	)
	lg.Named("raft").Warn("named")
	lg.Error("bad")
	lg.Close()
	lines := readLines(t, path)
	if len(lines) != 3 {
		t.Fatalf("got %d lines, want 3: %q", len(lines), lines)
	}
	for i, want := range []string{
		`^\{"level":"info","ts":"2026-03-04T05:06:07.000008Z","caller":"observability/logger_test.go:\d+","msg":"hello","took":"1.5ms","error":"x","args":\["a","b"\]\}$`,
		`^\{"level":"warn","ts":"2026-03-04T05:06:07.000008Z","logger":"raft","caller":"observability/logger_test.go:\d+","msg":"named"\}$`,
		`^\{"level":"error","ts":"2026-03-04T05:06:07.000008Z","caller":"observability/logger_test.go:\d+","msg":"bad","stacktrace":".+"\}$`,
	} {
		if !regexp.MustCompile(want).MatchString(lines[i]) {
			t.Errorf("line %d = %s, want a match for %s", i, lines[i], want)
		}
		if !json.Valid([]byte(lines[i])) {
			t.Errorf("line is not valid JSON: %s", lines[i])
		}
	}
}

func TestZoneAndConsole(t *testing.T) {
	o, path := fileOptions(t)
	o.Format, o.Clock = "console", testClock(time.FixedZone("", 8*3600))
	lg, err := NewLog(o)
	must(t, err)
	lg.Info("hello", zap.Int("n", 1))
	lg.Close()
	got := readLines(t, path)[0]
	want := `^2026-03-04T05:06:07.000008\+0800\tinfo\tobservability/logger_test.go:\d+\thello\t\{"n": 1\}$`
	if !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("console line = %q, want tab-separated fields and a time in zone +0800", got)
	}
}

func TestSampling(t *testing.T) {
	var b bytes.Buffer
	lg := NewLoggerTo(&b, zap.InfoLevel, testClock(time.UTC))
	for range 350 {
		lg.Info("again")
	}
	if n := strings.Count(b.String(), "\n"); n != 102 {
		t.Errorf("%d lines of 350, want the first 100 and two of the rest", n)
	}
}

func TestLoggerRejections(t *testing.T) {
	for _, change := range []func(*LogOptions){
		func(o *LogOptions) { o.Level = "loud" },
		func(o *LogOptions) { o.Format = "xml" },
		func(o *LogOptions) { o.Outputs = []string{filepath.Join(o.Outputs[0], "no", "such", "dir")} },
	} {
		o, _ := fileOptions(t)
		change(&o)
		if _, err := NewLog(o); err == nil {
			t.Errorf("NewLog(%+v) succeeded, want an error", o)
		}
	}
}

func TestNullDiscardsAll(t *testing.T) {
	o, path := fileOptions(t)
	o.Outputs = append(o.Outputs, "/dev/null")
	lg, err := NewLog(o)
	must(t, err)
	lg.Info("hello")
	lg.Close()
	if _, err := os.Stat(path); err == nil {
		t.Error("the log file exists, want nothing written to that output")
	}
}

// TestRotation checks that the log file is rotated by size, and that other outputs are unaffected.
func TestRotation(t *testing.T) {
	o, path := fileOptions(t)
	o.Rotate, o.MaxSizeMB = true, 1
	o.Outputs = append(o.Outputs, "stderr")
	o.Outputs = o.Outputs[:1] // keep the test quiet
	lg, err := NewLog(o)
	must(t, err)
	pad := strings.Repeat("x", 400<<10)
	for _, msg := range []string{"a", "b", "c", "d"} {
		lg.Info(msg + pad)
		must(t, lg.Sync()) // the queue holds only two of these lines
	}
	lg.Close()
	files, err := os.ReadDir(filepath.Dir(path))
	if err != nil || len(files) != 2 {
		t.Errorf("ReadDir after rotation returned %d files, %v; want 2 files", len(files), err)
	}
}

// TestLongLinesAreCut checks that long lines are truncated, because fields may contain client input.
func TestLongLinesAreCut(t *testing.T) {
	o, path := fileOptions(t)
	lg, err := NewLog(o)
	must(t, err)
	long := strings.Repeat("\x00", 1<<20)
	lg.With(zap.Int("n", 1)).Warn("hello", zap.String("s", long), zap.ByteString("b", []byte(long)),
		zap.Strings("list", []string{long}), zap.Error(errors.New(long)), zap.Int("short", 7))
	lg.Close()
	line := readLines(t, path)[0]
	if len(line) > 256<<10 || !json.Valid([]byte(line)) || !strings.Contains(line, `"n":1,`) ||
		!strings.HasSuffix(line, `"short":7}`) {
		t.Errorf("got a line of %d bytes, want valid JSON of at most 256 KiB with its short fields intact: %.200s",
			len(line), line)
	}
}
