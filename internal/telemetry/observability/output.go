package observability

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
	// queueBytes limits an output's queue to a few thousand lines. The writer goroutine may hold another
	// batch of the same size.
	queueBytes = 1 << 20
	// flushWait limits how long we wait for an output when the log is closed, and after a line that is
	// more severe than an error.
	flushWait = time.Second
)

// output writes lines to a sink on its own goroutine, so that a pipe without a reader, a full disk or a
// stopped terminal cannot block other goroutines. When the queue exceeds queueBytes, new lines are
// dropped and replaced by a single line that reports how many were lost.
type output struct {
	sink    zapcore.WriteSyncer
	clock   clock.Clock
	encode  func(zapcore.Entry, []zapcore.Field) ([]byte, error)
	errors  io.Writer      // receives the first error of each run of failures, as plain text
	dropped *atomic.Uint64 // all lost lines
	ended   chan struct{}  // closed when the goroutine has written everything

	mu      sync.Mutex
	more    *sync.Cond // signals new work in the fields below
	waiting batch
	closing bool
}

// batch holds the lines that the writer goroutine takes at once.
type batch struct {
	lines   [][]byte
	size    int             // total bytes in the lines
	dropped uint64          // number of lines dropped after these lines
	synced  []chan struct{} // closed when the lines are written and synced
}

// start starts the writer goroutine, which exits after the close method is called.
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
	// Once a line is dropped, keep dropping until the goroutine takes the batch, so that the report
	// appears exactly where the lines are missing.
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

// Sync waits up to flushWait for the queued lines to be written.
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

// close tells the goroutine to exit once everything is written. The goroutine then closes o.ended.
func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closing = true
	o.more.Signal()
}

// run is the writer goroutine, which is the only user of the sink.
func (o *output) run() {
	defer close(o.ended)
	var lost uint64 // lost lines not reported yet
	var cause error // why the last line was lost; nil if the queue was full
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

// next waits for the next batch of lines. The second result is true if the output has been closed.
func (o *output) next() (b batch, last bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting.lines) == 0 && len(o.waiting.synced) == 0 && !o.closing {
		o.more.Wait()
	}
	b, o.waiting = o.waiting, batch{}
	return b, o.closing
}

// reportLost writes a line that reports lost lines. It returns how many remain unreported.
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

// namedPipe defers opening the pipe until the first write, because opening a named pipe blocks until there
// is a reader.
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
