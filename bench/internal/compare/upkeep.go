package compare

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
)

// upkeepClients is the number of clients during maintenance. It is small, so that the machine is
// not saturated.
const upkeepClients = 4

func deleteStage(o *options) stage {
	n := pick(o.quick, 10_000, 100_000)
	return stage{name: "delete", works: []work{
		{
			name:      fmt.Sprintf("range-of-%d", n),
			per:       "key",
			oneClient: true,
			run: func(ctx context.Context, s *system) (turn, error) {
				return s.deleteRange(ctx, n)
			},
		},
	}}
}

// deleteRange fills a prefix and deletes it with one request. In DeleteRangeRequest, key is field 1 and
// range_end is field 2. In the response, the deleted count is field 2.
func (s *system) deleteRange(ctx context.Context, n int) (turn, error) {
	const under = "/delete/"
	if _, err := s.fill(ctx, under, n, 64); err != nil {
		return nil, err
	}
	m := &meter{s: s}
	if err := m.edge(); err != nil {
		return nil, err
	}
	b, err := s.call(ctx, deleteMethod, appendBytes(appendBytes(nil, 1, under), 2, prefixEnd(under)))
	if err != nil {
		return nil, err
	}
	if err := m.edge(); err != nil {
		return nil, err
	}
	deleted := 0
	err = fields(b, func(field int, v uint64, _ []byte) error {
		if field == 2 {
			deleted = int(v)
		}
		return nil
	})
	if err != nil || deleted != n {
		return nil, fmt.Errorf("%d keys deleted, want %d: %v", deleted, n, err)
	}
	t, err := m.turn(int64(n))
	if err != nil {
		return nil, err
	}
	t.latency(once(m.elapsed))
	return t, nil
}

func upkeepStage(o *options) stage {
	keys := pick(o.quick, 20_000, 100_000)
	const size = 512
	return stage{
		name: "upkeep",
		fill: func(ctx context.Context, s *system) error {
			_, err := s.fill(ctx, keyPrefix, keys, size)
			return err
		},
		works: []work{
			{name: "compact-and-defragment-under-puts", per: "put", goals: []goal{{of: timesQuiet, bound: 1.5, absolute: true}},
				run: func(ctx context.Context, s *system) (turn, error) {
					rev, err := s.revision(ctx)
					if err != nil {
						return nil, err
					}
					if _, err := s.fill(ctx, keyPrefix, keys, size); err != nil {
						return nil, err
					}
					return s.disturbed(ctx, keys, size, func(ctx context.Context, t turn) error {
						begin := time.Now()
						if _, err := s.call(ctx, compactMethod, appendInt(appendInt(nil, 1, rev), 2, 1)); err != nil {
							return fmt.Errorf("compact: %w", err)
						}
						if _, err := s.call(ctx, defragmentMethod, nil); err != nil {
							return fmt.Errorf("defragment: %w", err)
						}
						t[seconds] = time.Since(begin).Seconds()
						return nil
					})
				}},
			{name: "snapshot-under-puts", per: "put",
				run: func(ctx context.Context, s *system) (turn, error) {
					return s.disturbed(ctx, keys, size, s.download)
				}},
		},
	}
}

// download fetches snapshots for half the length of a turn, and always fetches at least one.
func (s *system) download(ctx context.Context, t turn) error {
	ctx, cancel := context.WithTimeout(ctx, stuckLimit)
	defer cancel()
	drain, err := s.drainer(ctx)
	if err != nil {
		return err
	}
	begin, total, n := time.Now(), 0, 0
	for n == 0 || time.Since(begin) < s.o.duration/2 {
		size, err := drain(snapshotMethod, nil)
		if err != nil {
			return fmt.Errorf("snapshot: %w", err)
		}
		total += size
		n++
	}
	took := time.Since(begin).Seconds()
	t[seconds], t[megabytes] = took/float64(n), load.MB(int64(total))/took
	return nil
}

// disturbed first measures puts on their own for one turn. It then measures puts while the given function
// runs, for at least half a turn. The result holds the second measurement, plus the latency quantiles of the
// first.
func (s *system) disturbed(
	ctx context.Context,
	keys, size int,
	do func(ctx context.Context, t turn) error,
) (turn, error) {
	quiet := s.closed(upkeepClients)
	quiet.Next = s.nextPut(keys, size)
	before, err := s.loaded(ctx, quiet)
	if err != nil {
		return nil, err
	}
	var over atomic.Bool
	busy := s.closed(upkeepClients)
	busy.WarmUp, busy.Length = 0, 0
	put := s.nextPut(keys, size)
	busy.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
		m, kind, b, _ := put(client, b)
		return m, kind, b, !over.Load()
	}
	extra, done := turn{}, make(chan error, 1)
	go func() {
		defer over.Store(true)
		least := time.NewTimer(s.o.duration / 2)
		defer least.Stop()
		err := do(ctx, extra)
		select {
		case <-least.C:
		case <-ctx.Done():
		}
		done <- err
	}()
	t, err := s.loaded(ctx, busy)
	if failed := <-done; failed != nil {
		return nil, failed
	}
	if err != nil {
		return nil, err
	}
	for m, v := range extra {
		t[m] = v
	}
	t[quietP50], t[quietP99] = before[p50], before[p99]
	t[timesQuiet] = t[p99] / before[p99]
	return t, nil
}
