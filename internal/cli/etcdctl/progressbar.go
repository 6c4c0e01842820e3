package etcdctl

import (
	"fmt"
	"io"
	"strings"
	"time"

	"keelson/internal/base/clock"
)

// progressBar shows progress on stderr:
//
//	3 / 60 [-->_____________________] 5.00% 1 p/s
//
// On a terminal the line is redrawn. Elsewhere only the last state is written.
type progressBar struct {
	w       io.Writer
	clock   clock.Clock
	width   func() int // columns of the terminal, nil when there is none
	unit    string
	total   int
	current func() int // called by the drawing goroutine and by finish
	start   time.Time
	stop    chan struct{}
	stopped chan struct{} // the drawing goroutine has ended
}

const (
	barRedraw       = 200 * time.Millisecond
	barDefaultWidth = 80
)

// startBar starts drawing a progress bar. The caller must call the bar's finish method when done.
func (c *ctl) startBar(total int, current func() int) *progressBar {
	return startBarIn(c, "p", total, current)
}

// startBarIn is like startBar, for a speed in the given unit per second.
func startBarIn(c *ctl, unit string, total int, current func() int) *progressBar {
	b := &progressBar{
		w: c.Stderr, clock: c.Clock, width: c.StderrWidth, unit: unit, total: total, current: current,
		start: c.Clock.Now(), stop: make(chan struct{}), stopped: make(chan struct{}),
	}
	go b.draw()
	return b
}

// draw redraws until finish is called.
func (b *progressBar) draw() {
	defer close(b.stopped)
	if b.width == nil {
		return
	}
	ticker := b.clock.NewTicker(barRedraw)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C():
			fmt.Fprintf(b.w, "\r%s", b.line())
		case <-b.stop:
			fmt.Fprint(b.w, "\r")
			return
		}
	}
}

// finish draws the last state.
func (b *progressBar) finish() {
	close(b.stop)
	<-b.stopped
	fmt.Fprintf(b.w, "%s\n", b.line())
}

// line renders the bar at the full width of the terminal, so that it overwrites the previous one.
func (b *progressBar) line() string {
	done := min(b.current(), b.total)
	elapsed := b.clock.Now().Sub(b.start)
	speed := "?"
	if elapsed >= time.Second {
		speed = fmt.Sprintf("%.0f", float64(done)/elapsed.Seconds())
	}
	left := fmt.Sprintf("%d / %d [", done, b.total)
	right := fmt.Sprintf("] %.2f%% %s %s/s", 100*float64(done)/float64(b.total), speed, b.unit)
	width := barDefaultWidth
	if b.width != nil {
		width = b.width()
	}
	return left + barOf(width-len(left)-len(right), done, b.total) + right
}

// barOf returns a bar that is size columns wide, or "" if size is not positive.
func barOf(size, done, total int) string {
	if size <= 0 {
		return ""
	}
	filled := size * done / total
	switch {
	case filled == 0:
		return strings.Repeat("_", size)
	case filled == size:
		return strings.Repeat("-", size)
	}
	return strings.Repeat("-", filled-1) + ">" + strings.Repeat("_", size-filled)
}
