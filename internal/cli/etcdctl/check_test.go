package etcdctl

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/testing/fakeclock"
)

// hastyClock jumps ahead by the duration of each new timer, so a minute of steady load takes only as long as
// its requests.
type hastyClock struct {
	frozenClock
	mu  sync.Mutex
	now time.Time
}

func (h *hastyClock) Now() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.now
}

func (h *hastyClock) NewTimer(d time.Duration) clock.Timer {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now = h.now.Add(d)
	return frozenClock{}.NewTimer(d)
}

// metrics imitates a server's /metrics endpoint, returning a different body for each request.
type metrics struct {
	bodies []string
	urls   []string
}

func (m *metrics) RoundTrip(r *http.Request) (*http.Response, error) {
	m.urls = append(m.urls, r.URL.String())
	if len(m.bodies) == 0 {
		return nil, errors.New("connection refused")
	}
	body := m.bodies[0]
	m.bodies = m.bodies[1:]
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

const memoryText = "# HELP process_resident_memory_bytes Resident memory size in bytes.\n" +
	"# TYPE process_resident_memory_bytes gauge\nprocess_resident_memory_bytes "

// runCheck runs a check with its own server. It returns all requests except writes.
func runCheck(t *testing.T, p Process, args ...string) (rc int, stdout, stderr string, calls []string, puts int) {
	t.Helper()
	fake := newFakeServer(t)
	var out, errOut bytes.Buffer
	p.Stdin, p.Stdout, p.Stderr, p.DialOptions = strings.NewReader(""), &out, &errOut, fake.dialOptions()
	if p.Clock == nil {
		p.Clock = &hastyClock{now: time.Unix(1, 0)}
	}
	if p.Interrupts == nil {
		p.Interrupts = func() <-chan struct{} { return nil }
	}
	rc = Main(append([]string{"--endpoints=demo:2379", "check"}, args...), p)
	return rc, out.String(), errOut.String(), fake.takeCalls(), int(fake.loadPuts.Load())
}

func TestCheckPerf(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	rc, stdout, stderr, calls, puts := runCheck(
		t,
		Process{},
		"perf",
		"--prefix=missing",
		"--auto-compact",
		"--auto-defrag",
	)
	// The duration of a request depends on the jumps of the clock.
	report := regexp.MustCompile(`(?m)^.*(request|Stddev).*\n`).ReplaceAllString(stdout, "")
	report = strings.Replace(report, "FAIL\n", "PASS\n", 1)
	want := "Compacting with revision 14\nCompacted with revision 14\n" +
		"Defragmenting \"demo:2379\"\nDefragmented \"demo:2379\"\n" +
		"PASS: Throughput is 151 writes/s\nPASS\n"
	if rc > exitError || report != want {
		t.Errorf("check perf: exit code %d, report %q; want at most %d and %q", rc, report, exitError, want)
	}
	if puts != 9000 && puts != 9001 { // 150 a second for a minute
		t.Errorf("got %d writes, want 9000 or 9001", puts)
	}
	if !strings.HasPrefix(stderr, "60 / 60 [---") || !strings.HasSuffix(stderr, "-] 100.00% 1 p/s\n") {
		t.Errorf("progress = %q, want a full bar at 60 / 60", stderr)
	}
	wantCalls := []string{
		`Range {"key":"bWlzc2luZw==","range_end":"bWlzc2luaA==","limit":1}`,
		`DeleteRange {"key":"bWlzc2luZw==","range_end":"bWlzc2luaA=="}`,
		`Compact {"revision":14,"physical":true}`,
	}
	if strings.Join(calls, "\n") != strings.Join(wantCalls, "\n") {
		t.Errorf("calls = %q, want %q", calls, wantCalls)
	}
}

// An interrupt ends the load, but the check still deletes its keys and prints the report.
func TestCheckPerfInterrupted(t *testing.T) {
	interrupts := make(chan struct{}, 1)
	interrupts <- struct{}{}
	// The clock is stopped, so only the interrupt can end the minute. It may come before the first
	// request.
	rc, stdout, stderr, calls, _ := runCheck(t, Process{
		Clock: frozenClock{}, Interrupts: func() <-chan struct{} { return interrupts },
	}, "perf", "--prefix=missing")
	if rc != exitError {
		t.Errorf("check perf: exit code %d, want %d", rc, exitError)
	}
	if strings.HasSuffix(stderr, "Error: context canceled\n") {
		return
	}
	if !strings.HasPrefix(stdout, "FAIL: Throughput too low: 1 writes/s\n") || !strings.HasSuffix(stdout, "FAIL\n") {
		t.Errorf("report = %q, want a failure for low throughput", stdout)
	}
	if last := calls[len(calls)-1]; !strings.HasPrefix(last, "DeleteRange ") {
		t.Errorf("last call = %s, want DeleteRange", last)
	}
}

func TestPerfVerdict(t *testing.T) {
	good := loadStats{succeeded: 9000, seconds: 60, slowest: 0.007123, sum: 9, sumSq: 0.0163386}
	for name, c := range map[string]struct {
		change func(*loadStats)
		want   string
	}{
		"good": {func(*loadStats) {},
			"PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.007123s\nPASS: Stddev is 0.000903s\nPASS\n"},
		"slow": {func(s *loadStats) { s.succeeded = 2750 },
			"FAIL: Throughput too low: 46 writes/s\nPASS: Slowest request took 0.007123s\nPASS: Stddev is 0.000000s\nFAIL\n"},
		"exactly nine tenths": {func(s *loadStats) { s.succeeded = 8100 },
			"FAIL: Throughput too low: 136 writes/s\nPASS: Slowest request took 0.007123s\nPASS: Stddev is 0.000885s\nFAIL\n"},
		"one slow request": {func(s *loadStats) { s.slowest = 0.612345 },
			"PASS: Throughput is 151 writes/s\nSlowest request took too long: 0.612345s\nPASS: Stddev is 0.000903s\nFAIL\n"},
		"unsteady": {func(s *loadStats) { s.sumSq = 9000 * (0.123456*0.123456 + 0.001*0.001) },
			"PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.007123s\nStddev too high: 0.123456s\nFAIL\n"},
		"errors": {func(s *loadStats) {
			s.errors = map[string]int{"etcdserver: mvcc: database space exceeded": 245, "a": 1}
		}, "FAIL: too many errors\nFAIL: ERROR(a) -> 1\nFAIL: ERROR(etcdserver: mvcc: database space exceeded) -> 245\n" +
			"PASS: Throughput is 151 writes/s\nPASS: Slowest request took 0.007123s\nPASS: Stddev is 0.000903s\nFAIL\n"},
		"nothing": {func(s *loadStats) { *s = loadStats{} },
			"FAIL: Throughput too low: 1 writes/s\nPASS: Slowest request took 0.000000s\nPASS: Stddev is 0.000000s\nFAIL\n"},
	} {
		s := good
		c.change(&s)
		var out bytes.Buffer
		if passed := perfVerdict(&out, &s, 150); out.String() != c.want || passed != strings.HasSuffix(c.want, "\nPASS\n") {
			t.Errorf("%s: passed = %v, output %q, want output %q", name, passed, out.String(), c.want)
		}
	}
}

func TestLoadStats(t *testing.T) {
	var a, b, all loadStats
	a.add(1, nil)
	a.add(3, nil)
	b.add(8, nil)
	b.add(100, errors.New("e")) // not counted in the durations
	all.merge(&a)
	all.merge(&b)
	all.seconds = 2
	if all.perSecond() != 1.5 || all.slowest != 8 || math.Abs(all.stddev()-math.Sqrt(26.0/3)) > 1e-9 ||
		all.errors["e"] != 1 {
		t.Errorf("results %+v: %v/s, stddev %v; want 1.5/s, stddev sqrt(26/3), slowest 8 and one error",
			all, all.perSecond(), all.stddev())
	}
}

// TestSteadyPaceAfterAStall checks that after a stall, the load catches up by only a small amount.
func TestSteadyPaceAfterAStall(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	p := &steadyPace{clock: clk, interval: time.Millisecond, total: time.Second}
	if !p.wait(context.Background()) {
		t.Fatal("no first request")
	}
	clk.Advance(500 * time.Millisecond)
	atOnce := 0
	for p.next.Compare(clk.Now()) <= 0 && p.wait(context.Background()) {
		atOnce++
	}
	if atOnce != 11 {
		t.Errorf("got %d concurrent requests, want 11", atOnce)
	}
	clk.Advance(time.Second + paceSlack)
	if p.wait(context.Background()) {
		t.Error("a request after the end")
	}
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	if (&steadyPace{clock: clk, interval: 1, total: time.Second}).wait(cancelled) ||
		(&countedPace{left: 1}).wait(cancelled) {
		t.Error("a request after the context has ended")
	}
}

func TestCheckDatascale(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	m := &metrics{bodies: []string{memoryText + "1e+07\n", memoryText + "2.2939443e+07\nprocess_start_time_seconds 1\n"}}
	rc, stdout, stderr, calls, puts := runCheck(
		t,
		Process{HTTP: m},
		"datascale",
		"--prefix=missing",
		"--auto-compact",
		"--auto-defrag",
	)
	want := "Start data scale check for work load [10000 key-value pairs, 1024 bytes per key-value, 50 concurrent clients].\n" +
		"Compacting with revision 14\nCompacted with revision 14\n" +
		"Defragmenting \"demo:2379\"\nDefragmented \"demo:2379\"\n" +
		"PASS: Approximate system memory used : 12.34 MB.\n"
	if rc != 0 || stdout != want || puts != 10000 || len(calls) != 3 {
		t.Errorf("exit code %d, stdout %q, %d writes, calls %q; want 0, %q, 10000 writes, 3 calls",
			rc, stdout, puts, calls, want)
	}
	if !strings.HasPrefix(stderr, "10000 / 10000 [---") {
		t.Errorf("progress = %q, want a full bar at 10000 / 10000", stderr)
	}
	if m.urls[0] != "http://demo:2379/metrics" || len(m.urls) != 2 {
		t.Errorf("requested URLs = %q, want two, starting with http://demo:2379/metrics", m.urls)
	}
}

func TestCheckDatascaleWithoutMetrics(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	const failed = "\nFAIL: Could not read process_resident_memory_bytes "
	for name, c := range map[string]struct {
		bodies []string
		want   string // suffix of stdout
		calls  int
	}{
		"unreachable": {nil, `fetch error: Get "http://demo:2379/metrics": connection refused` + failed + "before the put operations.\n", 1},
		"missing": {
			[]string{"other 1\n"},
			"could not find: process_resident_memory_bytes" + failed + "before the put operations.\n",
			1,
		},
		"no number": {[]string{memoryText + "x\n"}, `parse error: strconv.ParseFloat: parsing "x": invalid syntax` + failed + "before the put operations.\n", 1},
		"afterwards": {
			[]string{memoryText + "1\n", ""},
			"could not find: process_resident_memory_bytes" + failed + "after the put operations.\n",
			2,
		},
	} {
		rc, stdout, _, calls, _ := runCheck(t, Process{HTTP: &metrics{bodies: c.bodies}}, "datascale", "--prefix=missing")
		if rc != exitError || !strings.HasSuffix(stdout, c.want) || len(calls) != c.calls {
			t.Errorf("%s: exit code %d, stdout %q, calls %q; want %d, suffix %q, %d calls",
				name, rc, stdout, calls, exitError, c.want, c.calls)
		}
	}
}

// If writes fail, the check still ends and reports the errors.
func TestCheckDatascaleErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	m := &metrics{bodies: []string{memoryText + "1\n", memoryText + "2\n"}}
	rc, stdout, _, _, _ := runCheck(t, Process{HTTP: m}, "datascale", "--prefix=missing/full/")
	if rc != exitError ||
		!strings.HasSuffix(
			stdout,
			"FAIL: too many errors\nFAIL: ERROR(etcdserver: mvcc: database space exceeded) -> 10000\n",
		) {
		t.Errorf("exit code %d, stdout %q; want %d and a report of 10000 quota errors", rc, stdout, exitError)
	}
}

func TestProgressBarLine(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	b := &progressBar{unit: "p", clock: clk, start: clk.Now(), total: 60, width: func() int { return 40 }}
	for _, c := range []struct {
		after time.Duration
		done  int
		want  string
	}{
		{0, 0, "0 / 60 [___________________] 0.00% ? p/s"},
		{3 * time.Second, 3, "3 / 60 [___________________] 5.00% 1 p/s"},
		{0, 30, "30 / 60 [------->________] 50.00% 10 p/s"},
		{27 * time.Second, 60, "60 / 60 [----------------] 100.00% 2 p/s"},
		{0, 99, "60 / 60 [----------------] 100.00% 2 p/s"},
	} {
		clk.Advance(c.after)
		b.current = func() int { return c.done }
		if got := b.line(); got != c.want {
			t.Errorf("line() = %q, want %q", got, c.want)
		}
	}
	b.width = func() int { return 10 }
	if got := b.line(); got != "60 / 60 [] 100.00% 2 p/s" {
		t.Errorf("line() on a narrow terminal = %q, want a line with an empty bar", got)
	}
}

// On a terminal the line is redrawn.
func TestProgressBarOnATerminal(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	drawn := make(chan string, 10)
	c := &ctl{Process: Process{Stderr: chanWriter(drawn), Clock: clk, StderrWidth: func() int { return 30 }}}
	b := c.startBar(2, func() int { return int(clk.Now().Unix() - 1) })
	clk.BlockUntil(1)
	var lines []string
	for range 5 {
		clk.Advance(barRedraw)
		lines = append(lines, <-drawn)
	}
	b.finish()
	if lines[0] != "\r0 / 2 [__________] 0.00% ? p/s" || lines[4] != "\r1 / 2 [--->_____] 50.00% 1 p/s" {
		t.Errorf("unexpected progress lines: %q", lines)
	}
}

type chanWriter chan string

func (c chanWriter) Write(p []byte) (int, error) {
	select {
	case c <- string(p):
	default: // enough for the test
	}
	return len(p), nil
}
