package observability

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/testing/fakeclock"
)

// pipe is an output whose reader a test controls.
type pipe struct {
	taken chan struct{} // each value lets one write proceed; closing it lets all writes proceed
	began chan struct{} // closed at the first write

	mu    sync.Mutex
	once  sync.Once
	lines []string
	err   error
}

func newPipe() *pipe { return &pipe{taken: make(chan struct{}), began: make(chan struct{})} }

func (p *pipe) Write(b []byte) (int, error) {
	p.once.Do(func() { close(p.began) })
	<-p.taken
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return 0, p.err
	}
	p.lines = append(p.lines, string(b))
	return len(b), nil
}

func (p *pipe) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

// messages returns the "msg" field of each line. For a report of dropped lines,
// it returns the number of lines and the error.
func (p *pipe) messages(t *testing.T) []string {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for _, line := range p.lines {
		var l struct {
			Msg, Error string
			Lines      int
		}
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			t.Fatalf("decoding log line %q: %v", line, err)
		}
		if l.Lines > 0 {
			l.Msg = fmt.Sprintf("dropped %d %s", l.Lines, l.Error)
		}
		out = append(out, l.Msg)
	}
	return out
}

func logTo(t *testing.T, w io.Writer, c clock.Clock) *Log {
	t.Helper()
	lg, err := NewLog(LogOptions{Level: "info", Outputs: []string{"stderr"}, Stderr: w, Clock: c})
	must(t, err)
	return lg
}

// TestStuckOutput checks that logging never waits for a stalled reader. Lines that do not fit in the
// queue are counted, and a report appears in their place.
func TestStuckOutput(t *testing.T) {
	p := newPipe()
	lg := logTo(t, p, fakeclock.New(time.Unix(0, 0)))
	lg.Info("first")
	<-p.began // the goroutine is in the middle of the write
	pad := strings.Repeat("x", queueBytes/8)
	var want []string
	for i := range 20 {
		lg.Info(fmt.Sprint(i), zap.String("pad", pad))
	}
	lost := int(lg.Dropped())
	if lost < 12 || lost > 14 {
		t.Fatalf("dropped %d of 20 lines, want 12 to 14 with a queue of 7", lost)
	}
	want = append(want, "first")
	for i := range 20 - lost {
		want = append(want, fmt.Sprint(i))
	}
	close(p.taken)
	must(t, lg.Sync())
	lg.Info("last")
	lg.Close()
	want = append(want, fmt.Sprintf("dropped %d ", lost), "last")
	if got := p.messages(t); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// TestCloseIsBounded checks that a stuck output does not keep the process from exiting.
func TestCloseIsBounded(t *testing.T) {
	p := newPipe()
	defer close(p.taken)
	c := fakeclock.New(time.Unix(0, 0))
	lg := logTo(t, p, c)
	lg.Info("first")
	<-p.began
	closed := make(chan struct{})
	go func() { lg.Close(); close(closed) }()
	c.BlockUntil(1)
	select {
	case <-closed:
		t.Fatal("Close returned at once, want it to wait for the output")
	default:
	}
	c.Advance(flushWait)
	<-closed
}

// TestFailingOutput checks that when the reader goes away, the only effect is
// that lines are lost until a new reader arrives.
func TestFailingOutput(t *testing.T) {
	p := newPipe()
	close(p.taken)
	lg := logTo(t, p, fakeclock.New(time.Unix(0, 0)))
	p.fail(errors.New("broken pipe"))
	lg.Info("a")
	lg.Info("b")
	_ = lg.Sync()
	if n := lg.Dropped(); n != 2 {
		t.Errorf("Dropped() = %d, want 2", n)
	}
	p.fail(nil)
	lg.Info("c")
	lg.Close()
	if got, want := p.messages(t), []string{"dropped 2 broken pipe", "c"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestOrder checks that when many goroutines log, each goroutine's lines stay in order.
func TestOrder(t *testing.T) {
	p := newPipe()
	close(p.taken)
	lg := logTo(t, p, fakeclock.New(time.Unix(0, 0)))
	const writers, each = 8, 50
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for i := range each {
				lg.Info(fmt.Sprint(w, " ", i))
			}
		})
	}
	all.Wait()
	lg.Close()
	next := map[int]int{}
	for _, m := range p.messages(t) {
		var w, i int
		if _, err := fmt.Sscan(m, &w, &i); err != nil || i != next[w] {
			t.Fatalf("got message %q, want sequence number %d (scan error: %v)", m, next[w], err)
		}
		next[w]++
	}
	for w := range writers {
		if next[w] != each {
			t.Errorf("got %d lines from writer %d, want %d", next[w], w, each)
		}
	}
}
