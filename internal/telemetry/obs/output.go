package obs

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
)

const (
	// queueBytes limits the queued lines of an output, some thousand lines. Its goroutine may have
	// as many again.
	queueBytes = 1 << 20
	// flushWait limits the wait for an output: when the log is closed, and after a line above the
	// level error.
	flushWait = time.Second
)

// output writes lines to a sink on its own goroutine. So a pipe without a reader, a full disk or a
// stopped terminal delays no other goroutine. Beyond queueBytes new lines are dropped, and a line
// in their place reports how many.
type output struct {
	sink    zapcore.WriteSyncer
	clock   clock.Clock
	encode  func(zapcore.Entry, []zapcore.Field) ([]byte, error)
	errors  io.Writer      // gets the first of several errors as plain text
	dropped *atomic.Uint64 // all lost lines
	ended   chan struct{}  // closed when the goroutine has written everything

	mu      sync.Mutex
	more    *sync.Cond // signals new work in the fields below
	waiting batch
	closing bool
}

// batch is the lines that the goroutine takes at once.
type batch struct {
	lines   [][]byte
	size    int             // bytes of lines
	dropped uint64          // lines dropped after them
	synced  []chan struct{} // closed when the lines are written and synced
}

// start starts the goroutine; it ends after close.
func (o *output) start() {
	o.ended = make(chan struct{})
	o.more = sync.NewCond(&o.mu)
	go o.run()
}

// Write queues a copy of one line. It never waits and never fails.
func (o *output) Write(line []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	w := &o.waiting
	// After a dropped line all are dropped until the goroutine takes the batch, so that the report
	// is where lines are missing.
	if w.dropped > 0 || len(w.lines) > 0 && w.size+len(line) > queueBytes {
		w.dropped++
		o.dropped.Add(1)
		return len(line), nil
	}
	w.lines = append(w.lines, bytes.Clone(line))
	w.size += len(line)
	o.more.Signal()
	return len(line), nil
}

// Sync waits until the lines so far are written, for flushWait at most.
func (o *output) Sync() error {
	synced := make(chan struct{})
	o.mu.Lock()
	o.waiting.synced = append(o.waiting.synced, synced)
	o.more.Signal()
	o.mu.Unlock()
	limit := o.clock.NewTimer(flushWait)
	defer limit.Stop()
	select {
	case <-synced:
	case <-o.ended:
	case <-limit.C():
	}
	return nil
}

// close ends the goroutine when everything is written. Then ended is closed.
func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closing = true
	o.more.Signal()
}

// run is the loop of the goroutine. Only it uses the sink.
func (o *output) run() {
	defer close(o.ended)
	var lost uint64 // lost lines not reported yet
	var cause error // error of the last one, nil for a full queue
	for {
		b, last := o.next()
		for _, line := range b.lines {
			lost = o.reportLost(lost, cause)
			_, err := o.sink.Write(line)
			if err == nil {
				continue
			}
			if lost == 0 {
				fmt.Fprintf(o.errors, "log output failed: %v\n", err)
			}
			lost, cause = lost+1, err
			o.dropped.Add(1)
		}
		if b.dropped > 0 {
			lost, cause = lost+b.dropped, nil
		}
		lost = o.reportLost(lost, cause)
		if len(b.synced) > 0 || last {
			_ = o.sink.Sync() // a pipe or a terminal cannot be synced
		}
		for _, synced := range b.synced {
			close(synced)
		}
		if last {
			return
		}
	}
}

// next waits for lines. last is true after close.
func (o *output) next() (b batch, last bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting.lines) == 0 && len(o.waiting.synced) == 0 && !o.closing {
		o.more.Wait()
	}
	b, o.waiting = o.waiting, batch{}
	return b, o.closing
}

// reportLost writes the line about lost ones. It returns how many are still to be reported.
func (o *output) reportLost(lines uint64, cause error) uint64 {
	if lines == 0 {
		return 0
	}
	line, err := o.encode(zapcore.Entry{
		Level: zapcore.WarnLevel, Time: o.clock.Now(), Message: "dropped log lines that this output did not take",
	}, []zapcore.Field{zap.Uint64("lines", lines), zap.Error(cause)})
	if err == nil {
		_, err = o.sink.Write(line)
	}
	if err != nil {
		return lines
	}
	return 0
}

// namedPipe opens the pipe at the first write, because opening waits for a
// reader.
type namedPipe struct {
	path string
	sink zapcore.WriteSyncer
}

func isNamedPipe(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode()&os.ModeNamedPipe != 0
}

func (p *namedPipe) Write(line []byte) (int, error) {
	if p.sink == nil {
		sink, _, err := zap.Open(p.path)
		if err != nil {
			return 0, err
		}
		p.sink = sink
	}
	return p.sink.Write(line)
}

func (p *namedPipe) Sync() error { return nil }
