package grpcserver

import (
	"context"
	"errors"
	"time"
)

// notifications are callbacks that must run without mu.
type notifications struct {
	closed    []closedNotice
	calls     []func()
	freeCalls *Call // a list of Calls to put into the pool
}

// closedNotice records that a stream was closed. The err field is nil if the stream's response was complete.
type closedNotice struct {
	s   *stream
	err error
}

// unlockAndNotify releases mu and then runs the pending notifications, such as stream closures and OnDrain
// callbacks. The caller may hold locks of package rpc during the call; see docs/internals/locks.md.
func (c *conn) unlockAndNotify() {
	d := &c.mu.notify
	free := d.freeCalls
	d.freeCalls = nil
	if len(d.closed) == 0 && len(d.calls) == 0 {
		c.mu.Unlock()
		c.srv.freeCalls(free)
		return
	}
	work := *d
	*d = notifications{}
	c.mu.Unlock()
	c.srv.freeCalls(free)
	for _, e := range work.closed {
		e.s.notifyClosed(e.err)
	}
	for _, f := range work.calls {
		f()
	}
}

// notifyClosed ends the context of a closed stream and notifies its receiver.
func (s *stream) notifyClosed(err error) {
	c := s.conn
	c.mu.Lock()
	ctx := s.ctx
	c.unlockAndNotify()
	if ctx != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			ctx.end(err)
		} else {
			ctx.end(context.Canceled)
		}
	}
	s.receiver.closed(err)
}

// interruptRead makes the reader's blocked read return with a timeout.
func (c *conn) interruptRead() {
	_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // it fails only on a closed connection
}

// closeSocket ends the connection at once. The reader sees the error.
func (c *conn) closeSocket() { _ = c.nc.Close() }
