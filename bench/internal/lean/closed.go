package lean

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"keelson/bench/internal/load"
)

// Kinds is how many kinds of request one load may mix.
const Kinds = 2

// Closed is a closed-loop load: each client sends its next request when it has the response.
type Closed struct {
	Addrs   []string // connections are spread over these addresses
	Conns   int      // number of connections that the clients are spread over
	Clients int
	WarmUp  time.Duration
	Length  time.Duration // 0 means to run until Next has stopped every client

	// Next appends the client's next request to b. Returning false for ok stops the client. Each connection
	// has one goroutine, which calls Next for all of that connection's clients.
	Next func(client int, b []byte) (m Method, kind int, msg []byte, ok bool)
	// Check, if not nil, is called with the first response of every connection and then with
	// one in a thousand. The bodies of other responses are discarded.
	Check func(client, kind int, response []byte) error
	// Streams means that every client uses one stream for all requests. Each message has one
	// response.
	Streams bool
	// Edge, if not nil, is called at the start and at the end of the measured time. If Length is set, the
	// clients keep running during both calls.
	Edge func() error
}

// Result holds the results for the measured time.
type Result struct {
	Took      [Kinds]load.Histogram // latency of successful requests
	Bytes     int64                 // total size of the successful responses
	Errors    int
	LastError error
	Checked   int // number of responses that Check has seen
	Elapsed   time.Duration
}

// Completed returns the number of successful requests.
func (r *Result) Completed() int64 { return r.Took[0].N() + r.Took[1].N() }

// All returns the latency of requests of all kinds.
func (r *Result) All() *load.Histogram {
	h := r.Took[0]
	h.Merge(&r.Took[1])
	return &h
}

const (
	before int32 = iota
	measured
	after
)

// drainLimit bounds the wait for a load's last responses, which may be 100 lists of a gigabyte each.
const drainLimit = 5 * time.Minute

// stuckLimit bounds loads without a length, in case the server never responds.
const stuckLimit = 15 * time.Minute

// sampleEvery is the sampling rate of Check: one in this many responses on each connection.
const sampleEvery = 1000

// Run runs the load. A broken connection or a failed Check is an error. Rejected requests
// are only counted.
func (l *Closed) Run(ctx context.Context) (*Result, error) {
	if l.Clients < 1 || l.Conns < 1 || len(l.Addrs) == 0 {
		return nil, errors.New("a load without clients, connections or addresses")
	}
	lanes := make([]*lane, min(l.Conns, l.Clients))
	for i := range lanes {
		c, err := Dial(ctx, l.Addrs[i%len(l.Addrs)])
		if err != nil {
			return nil, err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(l.WarmUp + l.Length + stuckLimit))
		lanes[i] = &lane{load: l, conn: c}
	}
	for n := range l.Clients {
		lanes[n%len(lanes)].clients = append(lanes[n%len(lanes)].clients, n)
	}
	stop := context.AfterFunc(ctx, func() {
		for _, a := range lanes {
			a.conn.SetDeadline(time.Unix(1, 0))
		}
	})
	defer stop()
	var phase atomic.Int32
	if l.Length == 0 {
		if err := l.edge(); err != nil {
			return nil, err
		}
		phase.Store(measured)
	}
	errs := make(chan error, len(lanes)) // the first broken lane ends the load
	var wg sync.WaitGroup
	for _, a := range lanes {
		wg.Go(func() {
			if err := a.run(&phase); err != nil {
				errs <- err
			}
		})
	}
	total := &Result{}
	err := l.time(ctx, &phase, total, &wg, errs, lanes)
	for _, a := range lanes {
		total.add(&a.seen)
	}
	return total, err
}

func (l *Closed) edge() error {
	if l.Edge == nil {
		return nil
	}
	return l.Edge()
}

// time runs the phases of the load and waits for its lanes.
func (l *Closed) time(
	ctx context.Context,
	phase *atomic.Int32,
	total *Result,
	wg *sync.WaitGroup,
	errs chan error,
	lanes []*lane,
) error {
	over := make(chan struct{})
	go func() { wg.Wait(); close(over) }()
	var err error
	if l.Length == 0 {
		begin := time.Now()
		<-over
		total.Elapsed = time.Since(begin)
	} else {
		if err = pause(ctx, l.WarmUp, errs); err == nil {
			err = l.edge()
		}
		begin := time.Now()
		phase.Store(measured)
		if err == nil {
			err = pause(ctx, l.Length, errs)
		}
		phase.Store(after)
		total.Elapsed = time.Since(begin)
	}
	if err == nil {
		err = l.edge()
	}
	for _, a := range lanes {
		limit := time.Now().Add(drainLimit)
		if err != nil {
			limit = time.Unix(1, 0)
		}
		a.conn.SetDeadline(limit)
	}
	<-over
	select {
	case broken := <-errs:
		err = errors.Join(broken, ctx.Err())
	default:
	}
	return err
}

func pause(ctx context.Context, d time.Duration, errs chan error) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-errs:
		return err
	case <-t.C:
		return nil
	}
}

func (r *Result) add(o *Result) {
	for k := range r.Took {
		r.Took[k].Merge(&o.Took[k])
	}
	r.Bytes += o.Bytes
	r.Errors += o.Errors
	r.Checked += o.Checked
	if o.LastError != nil {
		r.LastError = o.LastError
	}
}

// lane is one connection with its clients. It has one goroutine, and is the Handler of all
// streams.
type lane struct {
	load    *Closed
	conn    *Conn
	clients []int
	phase   *atomic.Int32
	seen    Result
	asked   int // requests so far
	msg     []byte
	broken  error // first error of Check
}

func (a *lane) run(phase *atomic.Int32) error {
	a.phase = phase
	a.conn.Now = time.Now()
	for _, client := range a.clients {
		a.ask(nil, client)
	}
	for a.conn.Streams() > 0 {
		if err := a.conn.Step(); err != nil {
			return fmt.Errorf("connection broke: %w", err)
		}
		if a.broken != nil {
			return a.broken
		}
	}
	return nil
}

// ask sends the client's next request, on its stream if it has one.
func (a *lane) ask(s *Stream, client int) {
	m, kind, msg, ok := Method(""), 0, a.msg[:0], false
	if a.phase.Load() != after {
		m, kind, msg, ok = a.load.Next(client, a.msg[:0])
		a.msg = msg
	}
	if !ok {
		if s != nil && a.load.Streams {
			s.Cancel()
		}
		return
	}
	if s == nil {
		sample := a.load.Check != nil && a.asked%sampleEvery == 0
		s = a.conn.Open(m, a, !sample)
	}
	a.asked++
	s.Client, s.Kind, s.Begin = client, kind, a.conn.Now
	s.Send(msg, !a.load.Streams)
}

func (a *lane) Message(s *Stream, b []byte) {
	if b != nil && a.load.Check != nil && a.broken == nil {
		a.seen.Checked++
		if err := a.load.Check(s.Client, s.Kind, b); err != nil {
			a.broken = fmt.Errorf("response to client %d: %w", s.Client, err)
		}
	}
	if a.load.Streams {
		a.completed(s, nil)
		a.ask(s, s.Client)
	}
}

func (a *lane) End(s *Stream, err error) {
	if err == nil && s.Messages() == 0 {
		err = errors.New("a call succeeded without a response")
	}
	if a.load.Streams && err == nil {
		err = errors.New("the server ended a stream that is still used")
	}
	client := s.Client
	a.completed(s, err)
	a.ask(nil, client)
}

func (a *lane) completed(s *Stream, err error) {
	if a.phase.Load() != measured {
		return
	}
	if err != nil {
		a.seen.Errors++
		a.seen.LastError = err
		return
	}
	a.seen.Took[s.Kind].Add(a.conn.Now.Sub(s.Begin))
	if !a.load.Streams {
		a.seen.Bytes += int64(s.Bytes())
	}
}
