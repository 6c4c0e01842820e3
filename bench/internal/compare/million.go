package compare

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"keelson/bench/internal/load"
)

// bigStages returns the stages with many keys.
func bigStages(o *options) []stage {
	if o.quick {
		return []stage{bigStage(100_000, "100k")}
	}
	all := []stage{bigStage(1_000_000, "1m")}
	if o.huge {
		all = append(all, bigStage(10_000_000, "10m"))
	}
	return all
}

// bigStage returns a stage with n keys of 64 bytes. The fill is its first workload.
func bigStage(n int, name string) stage {
	const size = 64
	limited := prefix(keyPrefix)
	limited.limit = 500
	fill := func(ctx context.Context, s *system) (turn, error) {
		t, err := s.fill(ctx, keyPrefix, n, size)
		if err != nil {
			return nil, err
		}
		t.each(100)
		t[disk], err = s.diskUse()
		return t, err
	}
	// If the first workload was not selected, the next selected workload fills the cluster.
	filled := func(
		run func(ctx context.Context, s *system) (turn, error),
	) func(ctx context.Context, s *system) (turn, error) {
		return func(ctx context.Context, s *system) (turn, error) {
			have, err := s.count(ctx, keyPrefix)
			if err != nil {
				return nil, err
			}
			if have != int64(n) {
				if _, err := s.fill(ctx, keyPrefix, n, size); err != nil {
					return nil, err
				}
			}
			return run(ctx, s)
		}
	}
	return stage{name: "keys-" + name, works: []work{
		{name: "fill", per: "key", rounds: 1, oneClient: true, run: fill, goals: []goal{{of: anonymous, bound: 1. / 3}}},
		{
			name:  "list-limit-500",
			run:   filled(listed(func(*system) rangeOf { return limited }, 500)),
			goals: []goal{{of: cpu, bound: 1. / 20}},
		},
		{
			name:      "restart",
			per:       "restart",
			rounds:    3,
			oneClient: true,
			run: filled(func(ctx context.Context, s *system) (turn, error) {
				return s.killed(ctx, keyPrefix, n)
			}),
			goals: []goal{{of: restarted, bound: 1. / 8}, {of: anonymous, bound: 1. / 3}},
		},
	}}
}

// each converts per-request figures to per-operation figures, given n operations per request.
func (t turn) each(n float64) {
	t[rate] *= n
	for _, m := range []metric{cpu, client, written} {
		if _, ok := t[m]; ok {
			t[m] /= n
		}
	}
}

// diskUse returns the size of the first member's files.
func (s *system) diskUse() (float64, error) {
	var sum int64
	err := filepath.Walk(s.cluster.Members[0].Dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			sum += info.Size()
		}
		if os.IsNotExist(err) {
			return nil // the file was deleted meanwhile
		}
		return err
	})
	return load.MB(sum), err
}

// killed kills the members, starts them again and waits until they are healthy.
// The reported CPU time covers only the startup.
func (s *system) killed(ctx context.Context, under string, n int) (turn, error) {
	took, err := s.restart(ctx, syscall.SIGKILL)
	if err != nil {
		return nil, err
	}
	t := turn{restarted: took.Seconds()}
	for _, m := range s.cluster.Members {
		u, err := m.Used()
		if err != nil {
			return nil, err
		}
		t[cpu] += load.Us(u.CPU)
	}
	if err := s.memory(t); err != nil {
		return nil, err
	}
	have, err := s.count(ctx, under)
	if err == nil && have != int64(n) {
		err = fmt.Errorf("%d keys after the restart, want %d", have, n)
	}
	return t, err
}
