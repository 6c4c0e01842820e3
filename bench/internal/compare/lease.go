package compare

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
)

const (
	leases      = 1000 // number of renewed leases
	leasePrefix = "/lease/"
)

func leaseStage(o *options) stage {
	st := stage{name: "lease", fill: func(ctx context.Context, s *system) error {
		_, err := s.grant(ctx, 1, leases, 3600)
		return err
	}}
	for _, n := range o.counts() {
		if n == 1 {
			continue
		}
		st.works = append(
			st.works,
			work{name: fmt.Sprintf("keepalive-%d-streams", n), run: keepAlives(n), goals: []goal{{of: cpu, bound: 1. / 4}}},
		)
	}
	// Both servers revoke at most 1000 leases per second, so 100,000 leases take each server 100 s.
	n, ttlSeconds := 30_000, int64(15)
	switch {
	case o.quick:
		n, ttlSeconds = 2000, 5
	case o.huge:
		n, ttlSeconds = 100_000, 40
	}
	st.works = append(
		st.works,
		work{name: fmt.Sprintf("expire-%d", n), per: "lease", rounds: 1, oneClient: true, run: expiring(n, ttlSeconds)},
	)
	return st
}

// grant grants n leases with consecutive IDs, starting at the given ID. In LeaseGrantRequest, TTL is field 1
// and ID is field 2.
func (s *system) grant(ctx context.Context, first, n int, ttlSeconds int64) (turn, error) {
	var next atomic.Int64
	l := &lean.Closed{Addrs: s.addrs(), Conns: s.o.conns, Clients: min(n, 1000)}
	l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
		i := int(next.Add(1)) - 1
		return grantMethod, 0, appendInt(appendInt(b, 1, ttlSeconds), 2, int64(first+i)), i < n
	}
	return s.loaded(ctx, l)
}

// keepAlives renews leases, with each client on its own stream. In LeaseKeepAliveRequest, ID is field 1.
func keepAlives(clients int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		l := s.closed(clients)
		l.Streams = true
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			return keepAliveMethod, 0, appendInt(b, 1, int64(client%leases+1)), true
		}
		l.Check = checkRenewed
		return s.loaded(ctx, l)
	}
}

// expiring grants leases that expire at about the same time, attaches a key to every tenth lease, and waits
// until all keys are deleted. Elapsed time is measured from the first expiry, and CPU time from the last
// grant.
func expiring(n int, ttlSeconds int64) func(ctx context.Context, s *system) (turn, error) {
	const (
		nth   = 10
		first = 1_000_000 // keepAlives uses lower IDs
		poll  = 100 * time.Millisecond
		limit = 10 * time.Minute
	)
	return func(ctx context.Context, s *system) (turn, error) {
		begin := time.Now()
		granted, err := s.grant(ctx, first, n, ttlSeconds)
		if err != nil {
			return nil, err
		}
		var next atomic.Int64
		l := &lean.Closed{Addrs: s.addrs(), Conns: s.o.conns, Clients: min(n/nth, 1000)}
		l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
			var key [keyBytes]byte
			i := int(next.Add(1)) - 1
			return putMethod, 0, appendPut(b, appendKey(key[:0], leasePrefix, i), []byte("v"), int64(first+nth*i)), i < n/nth
		}
		if _, err := s.loaded(ctx, l); err != nil {
			return nil, err
		}
		due := begin.Add(time.Duration(ttlSeconds) * time.Second)
		if late := time.Since(due); late > 0 {
			fmt.Printf("  ! %s: the last lease was granted %s after the first was due\n", s.name, late)
		}
		m := &meter{s: s}
		if err := m.edge(); err != nil {
			return nil, err
		}
		for end := due.Add(limit); ; {
			have, err := s.count(ctx, leasePrefix)
			if err != nil {
				return nil, err
			}
			if have == 0 {
				break
			}
			if time.Now().After(end) {
				return nil, fmt.Errorf("%d keys are left of leases that were due ten minutes ago", have)
			}
			if err := sleep(ctx, poll); err != nil {
				return nil, err
			}
		}
		took := time.Since(due)
		if err := m.edge(); err != nil {
			return nil, err
		}
		t, err := m.turn(int64(n))
		if err != nil {
			return nil, err
		}
		t[rate], t[seconds] = float64(n)/took.Seconds(), took.Seconds()
		t[grantCPU] = granted[cpu]
		return t, nil
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

// once returns a histogram with one duration.
func once(d time.Duration) *load.Histogram {
	h := &load.Histogram{}
	h.Add(d)
	return h
}

// checkRenewed checks that the TTL of a LeaseKeepAliveResponse (field 3) is not 0.
func checkRenewed(_, _ int, b []byte) error {
	alive := false
	err := fields(b, func(field int, v uint64, _ []byte) error {
		alive = alive || field == 3 && v > 0
		return nil
	})
	if err == nil && !alive {
		err = errors.New("the lease is gone")
	}
	return err
}
