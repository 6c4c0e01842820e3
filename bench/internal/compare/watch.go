package compare

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
)

const watchPrefix = "/watch/"

// manyConns is how many connections a thousand watch streams share.
const manyConns = 10

func watchStage(o *options) stage {
	fanGoals := []goal{{of: cpu, bound: 1. / 5}}
	n := pick(o.quick, 2000, 10_000)
	return stage{
		name: "watch",
		works: []work{
			{name: "fan-out-1000-on-1-stream", per: "event", run: fanOut(1, 1, 1000), goals: fanGoals},
			{name: "fan-out-1000-on-1000-streams", per: "event", run: fanOut(manyConns, 1000, 1), goals: fanGoals},
			{name: "burst-300-puts-to-500-watchers", per: "event", run: burst(300, 500)},
			{name: "latency-under-64-puts", per: "event", run: watchLatency(64), goals: []goal{{of: p99, bound: 1. / 2}}},
			{name: fmt.Sprintf("idle-%d-on-100-streams", n), per: "watcher", rounds: 3, run: idleWatchers(100, n/100)},
			{name: fmt.Sprintf("idle-%d-on-%d-streams", n, n), per: "watcher", rounds: 3, run: idleWatchers(n, 1)},
		},
	}
}

// watchers are watch streams over several connections. Each connection has a goroutine.
type watchers struct {
	conns []*watchConn
	wg    sync.WaitGroup
	errs  chan error // buffered to hold one error per connection

	// The clients field is used instead of conns when the turn uses clientv3.
	clients clients
	mu      sync.Mutex
	took    load.Histogram // guarded by mu

	responses atomic.Int64 // number of responses that contained events
	created   atomic.Int64
	all       chan struct{} // closed when all watchers have been created

	// These fields track the events of one put. The began field is set before the put is sent.
	began     atomic.Int64 // ns since base
	missing   atomic.Int64
	complete  chan struct{} // receives a value when the missing count reaches 0
	base      time.Time
	measuring atomic.Bool
	byValue   bool // the time of the put is in the event's value
}

// watchConn is the Handler of its connection's streams.
type watchConn struct {
	of     *watchers
	conn   *lean.Conn
	want   int64 // number of watchers across all connections
	took   load.Histogram
	broken error
}

// watch opens streams that each have several watchers on the prefix. It waits until the server has created all
// the watchers.
func (s *system) watch(ctx context.Context, conns, streams, each int, under string, byValue bool) (*watchers, error) {
	w := &watchers{
		byValue:  byValue,
		errs:     make(chan error, conns),
		all:      make(chan struct{}),
		complete: make(chan struct{}, 1),
		base:     time.Now(),
	}
	if s.clientv3 {
		return w, w.openClientv3(ctx, s.addrs(), conns, streams, each, under)
	}
	msg := appendWatch(nil, under, prefixEnd(under))
	for i := range conns {
		c, err := lean.Dial(ctx, s.addrs()[i%len(s.addrs())])
		if err != nil {
			w.close()
			return nil, err
		}
		w.conns = append(w.conns, &watchConn{of: w, conn: c, want: int64(streams * each)})
	}
	for i := range streams {
		c := w.conns[i%conns]
		st := c.conn.Open(watchMethod, c, false)
		for range each {
			st.Send(msg, false)
		}
	}
	for _, c := range w.conns {
		w.wg.Go(func() { w.errs <- c.run() })
	}
	return w, w.wait(ctx, w.all)
}

func (c *watchConn) run() error {
	for c.broken == nil {
		if err := c.conn.Step(); err != nil {
			return err
		}
	}
	return c.broken
}

// close ends the connections and waits for their goroutines.
func (w *watchers) close() {
	for _, c := range w.conns {
		c.conn.Close()
	}
	w.clients.close()
	w.clients = nil
	w.wg.Wait()
}

// wait waits until channel c delivers a value or a connection fails.
func (w *watchers) wait(ctx context.Context, c <-chan struct{}) error {
	limit := time.NewTimer(time.Minute)
	defer limit.Stop()
	select {
	case <-c:
		return nil
	case err := <-w.errs:
		return fmt.Errorf("watch: %w", err)
	case <-ctx.Done():
		return ctx.Err()
	case <-limit.C:
		return errors.New("no events for a minute")
	}
}

// Message handles a WatchResponse, in which created is field 3, canceled is field 4 and events is field 11.
func (c *watchConn) Message(_ *lean.Stream, b []byte) {
	events := int64(0)
	err := fields(b, func(field int, v uint64, event []byte) error {
		switch {
		case field == 3 && v == 1:
			if c.of.created.Add(1) == c.want {
				close(c.of.all)
			}
		case field == 4 && v == 1:
			return errors.New("the server canceled a watcher")
		case field == 11:
			events++
			return c.event(event)
		}
		return nil
	})
	if err != nil && c.broken == nil {
		c.broken = err
	}
	c.of.arrived(events)
}

// arrived counts the events of one response.
func (w *watchers) arrived(events int64) {
	if events == 0 {
		return
	}
	w.responses.Add(1)
	if w.missing.Add(-events) == 0 {
		w.complete <- struct{}{}
	}
}

// event handles an Event, in which kv is field 2. The value is field 5 of kv.
func (c *watchConn) event(b []byte) error {
	if !c.of.measuring.Load() {
		return nil
	}
	if !c.of.byValue {
		c.took.Add(c.conn.Now.Sub(c.of.base) - time.Duration(c.of.began.Load()))
		return nil
	}
	return fields(b, func(field int, _ uint64, kv []byte) error {
		if field != 2 {
			return nil
		}
		return fields(kv, func(field int, _ uint64, value []byte) error {
			if field == 5 && len(value) >= 8 {
				c.took.Add(c.conn.Now.Sub(c.of.base) - time.Duration(binary.LittleEndian.Uint64(value)))
			}
			return nil
		})
	})
}

func (c *watchConn) End(_ *lean.Stream, err error) {
	if c.broken == nil {
		c.broken = errors.Join(errors.New("the server ended a watch stream"), err)
	}
}

// events merges the latencies of all connections. Call it after close.
func (w *watchers) events() *load.Histogram {
	h := &load.Histogram{}
	h.Merge(&w.took)
	for _, c := range w.conns {
		h.Merge(&c.took)
	}
	return h
}

// fanOut measures one client that puts, waits until every watcher has the event, and repeats that.
func fanOut(conns, streams, each int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		w, err := s.watch(ctx, conns, streams, each, watchPrefix, false)
		if err != nil {
			return nil, err
		}
		defer w.close()
		m := &meter{s: s}
		puts, err := w.putInTurn(ctx, s, m, int64(streams*each))
		if err != nil {
			return nil, err
		}
		t, err := m.turn(puts * int64(streams*each))
		if err != nil {
			return nil, err
		}
		w.close()
		t.latency(w.events())
		return t, nil
	}
}

// putInTurn starts each put once all events from the previous put have arrived. It returns the number of puts
// made during the measured time.
func (w *watchers) putInTurn(ctx context.Context, s *system, m *meter, events int64) (puts int64, err error) {
	c, err := lean.Dial(ctx, s.addrs()[0])
	if err != nil {
		return 0, err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(s.o.duration + time.Minute))
	begin := time.Now()
	for n := 0; ; n++ {
		switch past := time.Since(begin); {
		case m.began && past > s.o.warmUp()+s.o.duration:
			return puts, m.edge()
		case !m.began && past > s.o.warmUp():
			if err := m.edge(); err != nil {
				return 0, err
			}
			w.measuring.Store(true)
		}
		w.missing.Store(events)
		w.began.Store(int64(time.Since(w.base)))
		if _, err := c.Call(
			putMethod,
			appendPut(nil, appendKey(nil, watchPrefix, n%1000), s.values.random(256), 0),
		); err != nil {
			return 0, err
		}
		if err := w.wait(ctx, w.complete); err != nil {
			return 0, err
		}
		if m.began {
			puts++
		}
	}
}

// burst measures watchers on one stream, and one client that puts without waiting for them. The turn
// ends with the last event.
func burst(puts, each int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		w, err := s.watch(ctx, 1, 1, each, watchPrefix, true)
		if err != nil {
			return nil, err
		}
		defer w.close()
		w.missing.Store(int64(puts * each))
		w.measuring.Store(true)
		m, n := &meter{s: s}, 0
		l := &lean.Closed{Addrs: s.addrs(), Conns: 1, Clients: 1}
		l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
			n++
			value := binary.LittleEndian.AppendUint64(nil, uint64(time.Since(w.base)))
			return putMethod, 0, appendPut(b, appendKey(nil, watchPrefix, n), value, 0), n <= puts
		}
		l.Edge = func() error {
			if m.began {
				return errors.Join(w.wait(ctx, w.complete), m.edge())
			}
			return m.edge()
		}
		if _, err := s.run(ctx, l); err != nil {
			return nil, err
		}
		w.close()
		t, err := m.turn(int64(puts * each))
		t.latency(w.events())
		t[responses], t[seconds] = float64(w.responses.Load()), m.elapsed.Seconds()
		return t, err
	}
}

// watchLatency measures ten streams with one watcher each, which receive the puts of several
// clients. The latency is the time from the start of a put to its event.
func watchLatency(clients int) func(ctx context.Context, s *system) (turn, error) {
	const streams = 10
	return func(ctx context.Context, s *system) (turn, error) {
		w, err := s.watch(ctx, streams, streams, 1, watchPrefix, true)
		if err != nil {
			return nil, err
		}
		defer w.close()
		l := s.closed(clients)
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			var key [keyBytes]byte
			var value [256]byte
			copy(value[:], s.values.random(len(value)))
			binary.LittleEndian.PutUint64(value[:], uint64(time.Since(w.base)))
			return putMethod, 0, appendPut(b, appendKey(key[:0], watchPrefix, client), value[:], 0), true
		}
		m := &meter{s: s}
		l.Edge = func() error {
			w.measuring.Store(!m.began)
			return m.edge()
		}
		res, err := s.run(ctx, l)
		if err != nil {
			return nil, err
		}
		w.close()
		h := w.events()
		t, err := m.turn(h.N())
		if err != nil {
			return nil, err
		}
		t.latency(h)
		t[putP99] = load.Ms(res.All().Quantile(0.99))
		return t, nil
	}
}

// idleWatchers measures the cost of watchers that receive no events, on a new server.
func idleWatchers(streams, each int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		if !s.profiled {
			if err := s.fresh(ctx, s.stage); err != nil {
				return nil, err
			}
		}
		idle := turn{}
		if err := s.memory(idle); err != nil {
			return nil, err
		}
		m := &meter{s: s}
		if err := m.edge(); err != nil {
			return nil, err
		}
		w, err := s.watch(ctx, manyConns, streams, each, "/idle/", false)
		if err != nil {
			return nil, err
		}
		defer w.close()
		if err := m.edge(); err != nil {
			return nil, err
		}
		t, err := m.turn(int64(streams * each))
		if err != nil {
			return nil, err
		}
		t[anonGrowth] = t[anonymous] - idle[anonymous]
		t[growth] = t[resident] - idle[resident]
		return t, nil
	}
}
