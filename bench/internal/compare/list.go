package compare

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
)

// listClients is small, so that the measured latency does not include waiting for other lists.
const listClients = 4

// listStage returns a stage with 50,000 keys of 1 KiB, each written twice.
func listStage(o *options) stage {
	keys := pick(o.quick, 10_000, 50_000)
	const size = 1024
	limited := prefix(keyPrefix)
	limited.limit = 500
	counted := prefix(keyPrefix)
	counted.countOnly = true
	return stage{
		name: pick(o.quick, "list-10k", "list-50k"),
		fill: func(ctx context.Context, s *system) error {
			if _, err := s.fill(ctx, keyPrefix, keys, size); err != nil {
				return err
			}
			rev, err := s.revision(ctx)
			if err != nil {
				return err
			}
			s.oldRev = rev
			_, err = s.fill(ctx, keyPrefix, keys, size)
			return err
		},
		works: []work{
			{
				name:  "limit-500",
				run:   listed(func(*system) rangeOf { return limited }, 500),
				goals: []goal{{of: cpu, bound: 1. / 20}, {of: p50, bound: 1. / 20}},
			},
			{name: "count", run: listed(func(*system) rangeOf { return counted }, 0), goals: []goal{{of: cpu, bound: 1. / 500}}},
			{name: "old-revision-limit-500", run: listed(func(s *system) rangeOf {
				r := limited
				r.rev = s.oldRev
				return r
			}, 500)},
			{
				name:  "all-unary",
				run:   listedAll(rangeMethod, keys),
				goals: []goal{{of: cpu, bound: 1. / 4}, {of: growth, bound: 1. / 5}},
			},
			{
				name:  "all-stream",
				run:   listedAll(rangeStreamMethod, keys),
				goals: []goal{{of: cpu, bound: 1. / 4}, {of: growth, bound: 1. / 5}},
			},
		},
	}
}

// listed returns a workload that repeats the same range request. Each client sends the request at least once.
func listed(of func(s *system) rangeOf, keys int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		msg := appendRange(nil, of(s))
		l := s.closed(listClients)
		l.WarmUp, l.Length = 0, 0
		end := time.Now().Add(s.o.duration)
		var asked [listClients]bool
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			first := !asked[client]
			asked[client] = true
			return rangeMethod, 0, append(b, msg...), first || time.Now().Before(end)
		}
		l.Check = checkCount(keys)
		return s.loaded(ctx, l)
	}
}

// listedAll lists all keys with one client for the length of a turn, and at least three times. It also
// measures how much memory the lists add. Beforehand, it restarts the server and makes it read values from all
// its files, so that the pages of mapped files do not count as added memory.
func listedAll(m lean.Method, keys int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		if !s.profiled {
			if _, err := s.restart(ctx, syscall.SIGTERM); err != nil {
				return nil, err
			}
		}
		ctx, cancel := context.WithTimeout(ctx, stuckLimit)
		defer cancel()
		drain, err := s.drainer(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.touch(ctx, keys); err != nil {
			return nil, err
		}
		member := s.cluster.Members[0]
		idle, err := member.Sample()
		if err != nil {
			return nil, err
		}
		if err := member.ResetPeak(); err != nil {
			return nil, err
		}
		peakAnonymous := member.Watch()
		lists, h, mt, err := repeatList(drain, m, s)
		anon := peakAnonymous()
		if err != nil {
			return nil, err
		}
		t, err := mt.turn(lists)
		if err != nil {
			return nil, err
		}
		t.latency(h)
		peak, err := member.PeakResident()
		t[growth] = load.MB(max(peak-idle.Resident, 0))
		t[anonGrowth] = load.MB(max(anon-idle.Anonymous, 0))
		return t, err
	}
}

func repeatList(
	drain func(lean.Method, []byte) (int, error),
	m lean.Method,
	s *system,
) (lists int64, h *load.Histogram, mt *meter, err error) {
	const fewest = 3
	msg := appendRange(nil, prefix(keyPrefix))
	h, mt = &load.Histogram{}, &meter{s: s}
	if err := mt.edge(); err != nil {
		return 0, nil, nil, err
	}
	for end := time.Now().Add(s.o.duration); time.Now().Before(end) || lists < fewest; lists++ {
		begin := time.Now()
		size, err := drain(m, msg)
		if err != nil {
			return 0, nil, nil, err
		}
		if size < 1<<20 {
			return 0, nil, nil, fmt.Errorf("a list of all keys is %d bytes", size)
		}
		h.Add(time.Since(begin))
	}
	return lists, h, mt, mt.edge()
}

// touch reads every third key. With values of 1 KiB this loads all pages of the files, and does not
// leave garbage as lists do.
func (s *system) touch(ctx context.Context, keys int) error {
	const stride, clients = 3, 16
	var next atomic.Int64
	l := &lean.Closed{Addrs: s.addrs(), Conns: 1, Clients: clients}
	l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
		var key [keyBytes]byte
		i := int(next.Add(stride)) - stride
		return rangeMethod, 0, appendBytes(b, 1, appendKey(key[:0], keyPrefix, i)), i < keys
	}
	_, err := l.Run(ctx)
	return err
}
