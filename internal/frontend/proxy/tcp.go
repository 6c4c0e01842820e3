package proxy

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
)

// backend is an endpoint of a forwarder.
type backend struct {
	srv     net.SRV
	address string
	dead    bool // guarded by the forwarder's mutex
}

// forwarder forwards each connection to a backend. A backend that cannot be reached is skipped, and
// tried again after each delay.
type forwarder struct {
	listener net.Listener
	delay    time.Duration
	dial     func(ctx context.Context, address string) (net.Conn, error)
	clock    clock.Clock
	lg       *zap.Logger
	routines sync.WaitGroup // connections and the retrying goroutine

	mu struct {
		sync.Mutex
		backends []*backend
		turn     int // round-robin position among the unweighted backends
	}
}

// dialTimeout limits one attempt to connect to a backend.
const dialTimeout = 10 * time.Second

func newForwarder(l net.Listener, backends []net.SRV, delay time.Duration, c clock.Clock, lg *zap.Logger) *forwarder {
	f := &forwarder{listener: l, delay: delay, clock: c, lg: lg}
	dialer := net.Dialer{Timeout: dialTimeout}
	f.dial = func(ctx context.Context, address string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", address)
	}
	addresses := make([]string, 0, len(backends))
	for _, s := range backends {
		b := &backend{srv: s, address: net.JoinHostPort(s.Target, strconv.Itoa(int(s.Port)))}
		f.mu.backends = append(f.mu.backends, b)
		addresses = append(addresses, b.address)
	}
	lg.Info("ready to proxy client requests", zap.Strings("endpoints", addresses))
	return f
}

// run accepts connections until the listener fails or ctx ends, and waits for all goroutines.
func (f *forwarder) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(ctx, func() { _ = f.listener.Close() })
	defer f.routines.Wait()
	defer cancel()
	defer stop()
	f.routines.Go(func() { f.retry(ctx) })
	for {
		in, err := f.listener.Accept()
		if err != nil {
			return errors.Join(err, f.listener.Close())
		}
		f.routines.Go(func() { f.serve(ctx, in) })
	}
}

// serve connects to a backend and copies in both directions.
func (f *forwarder) serve(ctx context.Context, in net.Conn) {
	out := f.connect(ctx)
	if out == nil {
		_ = in.Close()
		return
	}
	closeBoth := func() {
		_ = in.Close()
		_ = out.Close()
	}
	stop := context.AfterFunc(ctx, closeBoth)
	defer stop()
	defer closeBoth()
	var responses sync.WaitGroup
	responses.Go(func() { copyHalf(in, out) })
	copyHalf(out, in)
	responses.Wait()
}

// copyHalf copies one direction of a connection until the source ends, and then closes the destination's
// sending side.
func copyHalf(to, from net.Conn) {
	_, err := io.Copy(to, from)
	if half, ok := to.(interface{ CloseWrite() error }); ok && err == nil {
		_ = half.CloseWrite() // the other direction continues
		return
	}
	_ = to.Close()
	_ = from.Close()
}

// connect returns a connection to a backend, or nil if none can be reached.
func (f *forwarder) connect(ctx context.Context) net.Conn {
	failed := map[*backend]bool{}
	for ctx.Err() == nil {
		b := f.pick()
		if b == nil {
			break
		}
		out, err := f.dial(ctx, b.address)
		if err == nil {
			return out
		}
		failed[b] = true
		if ctx.Err() == nil {
			f.setDead(b, true)
			f.lg.Warn("deactivated endpoint",
				zap.String("address", b.address), zap.Duration("interval", f.delay), zap.Error(err))
		}
	}
	// Every backend is deactivated. Try them anyway: otherwise one connection that arrives at a bad
	// moment would lock out all clients until the next retry.
	for _, b := range f.deadOnes() {
		if failed[b] {
			continue
		}
		out, err := f.dial(ctx, b.address)
		if err == nil {
			f.activate(b)
			return out
		}
	}
	return nil
}

func (f *forwarder) setDead(b *backend, dead bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b.dead = dead
}

// pick returns a backend with the best priority. Weighted backends are chosen at random in proportion to
// their weights, and unweighted backends in rotation. If both exist, the unweighted backends get one in
// a hundred connections.
func (f *forwarder) pick() *backend {
	f.mu.Lock()
	defer f.mu.Unlock()
	var weighted, others []*backend
	sum, best := 0, -1
	for _, b := range f.mu.backends {
		priority := int(b.srv.Priority)
		if b.dead || best >= 0 && priority > best {
			continue
		}
		if priority != best {
			weighted, others, sum, best = nil, nil, 0, priority
		}
		if b.srv.Weight > 0 {
			weighted = append(weighted, b)
			sum += int(b.srv.Weight)
		} else {
			others = append(others, b)
		}
	}
	if len(others) > 0 && (len(weighted) == 0 || rand.IntN(100) == 0) {
		f.mu.turn++
		return others[(f.mu.turn-1)%len(others)]
	}
	for n := rand.IntN(max(sum, 1)); len(weighted) > 0; weighted = weighted[1:] {
		n -= int(weighted[0].srv.Weight)
		if n < 0 {
			return weighted[0]
		}
	}
	return nil
}

// retry tries failed backends periodically.
func (f *forwarder) retry(ctx context.Context) {
	tick := f.clock.NewTicker(f.delay)
	defer tick.Stop()
	for {
		select {
		case <-tick.C():
		case <-ctx.Done():
			return
		}
		var tries sync.WaitGroup
		for _, b := range f.deadOnes() {
			tries.Go(func() { f.revive(ctx, b) })
		}
		tries.Wait()
	}
}

func (f *forwarder) deadOnes() (dead []*backend) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.mu.backends {
		if b.dead {
			dead = append(dead, b)
		}
	}
	return dead
}

func (f *forwarder) revive(ctx context.Context, b *backend) {
	c, err := f.dial(ctx, b.address)
	if err != nil {
		f.lg.Warn("failed to activate endpoint (stay inactive for another interval)",
			zap.String("address", b.address), zap.Duration("interval", f.delay), zap.Error(err))
		return
	}
	_ = c.Close() // the connection was only a probe
	f.activate(b)
}

func (f *forwarder) activate(b *backend) {
	f.setDead(b, false)
	f.lg.Info("activated", zap.String("address", b.address))
}
