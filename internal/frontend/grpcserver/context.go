package grpcserver

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"
)

// callContext is the context of a call. A standard context would cost a runtime timer for each call.
// Here the Server's timers handle the deadline instead, and AfterFunc lets derived contexts do without
// a goroutine.
type callContext struct {
	values   context.Context // the connection's context, with the peer
	deadline time.Time       // zero if there is no deadline
	headers  *requestHeaders // source of the metadata; may be nil

	mu struct {
		sync.Mutex
		incoming metadata.MD   // created on first use
		done     chan struct{} // created on first use
		err      error         // set by the end method
		after    map[*func()]struct{}
	}
}

// closedChannel returns the Done channel of a context that has ended already.
func closedChannel() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// Deadline implements context.Context.
func (c *callContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

// Done implements context.Context.
func (c *callContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.done == nil {
		if c.mu.err != nil {
			c.mu.done = closedChannel()
		} else {
			c.mu.done = make(chan struct{})
		}
	}
	return c.mu.done
}

// Err implements context.Context.
func (c *callContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.err
}

// Value implements context.Context. It decodes the request metadata on first use, so that
// long-lived streams need not hold the decoded form.
func (c *callContext) Value(key any) any {
	if key != incomingKey || c.headers == nil {
		return c.values.Value(key)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.incoming == nil {
		c.mu.incoming = c.headers.incoming()
	}
	return c.mu.incoming
}

// incomingKey is the context key under which package metadata stores incoming metadata. That package does not
// export the key.
var incomingKey = func() any {
	var k keyRecorder
	metadata.FromIncomingContext(&k)
	return k.key
}()

// keyRecorder is a context that records the key it is asked for.
type keyRecorder struct {
	context.Context
	key any
}

func (k *keyRecorder) Value(key any) any {
	k.key = key
	return nil
}

// AfterFunc lets package context derive contexts without a goroutine. f runs when this context
// ends.
func (c *callContext) AfterFunc(f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.err != nil {
		go f()
		return func() bool { return false }
	}
	key := &f
	if c.mu.after == nil {
		c.mu.after = map[*func()]struct{}{}
	}
	c.mu.after[key] = struct{}{}
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, waiting := c.mu.after[key]
		delete(c.mu.after, key)
		return waiting
	}
}

// end cancels the context and all contexts derived from it. Only the first call's error is kept.
func (c *callContext) end(err error) {
	c.mu.Lock()
	if c.mu.err != nil {
		c.mu.Unlock()
		return
	}
	c.mu.err = err
	if c.mu.done != nil {
		close(c.mu.done)
	}
	after := c.mu.after
	c.mu.after = nil
	c.mu.Unlock()
	for f := range after {
		(*f)()
	}
}
