package etcdutl

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// progress shows the progress of a long step on a terminal:
//
//	checking  [###########---------]  54% of 1.1 GB
//
// A step that finishes within progressDelay prints nothing, so that programs that capture the output through a
// pseudo-terminal are not affected. No goroutine is involved: the add method redraws the bar, at most once
// per progressRedraw.
type progress struct {
	u     *utl
	what  string
	total int64
	done  int64
	mark  int64     // the value of the done field when the clock was last read
	next  time.Time // when to redraw next; initially zero
	drawn bool
}

const (
	progressDelay  = time.Second
	progressRedraw = 200 * time.Millisecond
	progressStep   = 1 << 20 // bytes between two reads of the clock
	barColumns     = 30
)

// progress starts reporting on a step that processes the given total number of bytes.
func (u *utl) progress(what string, total int64) *progress {
	return &progress{u: u, what: what, total: max(total, 1), mark: -progressStep}
}

// add counts processed bytes.
func (p *progress) add(n int) {
	p.done += int64(n)
	if p.u.Width == nil || p.done-p.mark < progressStep {
		return
	}
	p.mark = p.done
	now := p.u.Clock.Now()
	if p.next.IsZero() {
		p.next = now.Add(progressDelay)
	}
	if !now.Before(p.next) {
		p.next, p.drawn = now.Add(progressRedraw), true
		fmt.Fprintf(p.u.Stderr, "\r%s", p.line())
	}
}

// end erases the line. Calling it again does nothing.
func (p *progress) end() {
	if p.u.Width != nil && p.drawn {
		fmt.Fprintf(p.u.Stderr, "\r%s\r", strings.Repeat(" ", len(p.line())))
	}
	p.drawn = false
}

// line renders the bar, truncated to the width of the terminal.
func (p *progress) line() string {
	done := min(p.done, p.total)
	filled := int(barColumns * done / p.total)
	bar := strings.Repeat("#", filled) + strings.Repeat("-", barColumns-filled)
	line := fmt.Sprintf("%-9s [%s] %3d%% of %s", p.what, bar, 100*done/p.total, humanize.Bytes(uint64(p.total)))
	return line[:max(0, min(len(line), p.u.Width()-1))]
}
