package opssvc

import (
	"context"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/testing/fakeclock"
)

// fixture is a Service with an empty store, on a member that has no leader and is not ready yet.
type fixture struct {
	*Service
	clock *fakeclock.Clock
	ready chan struct{}
}

type leaderless struct{ log *revlog.Log }

func (leaderless) HasLeader() bool    { return false }
func (m leaderless) Log() *revlog.Log { return m.log }

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{clock: fakeclock.New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)), ready: make(chan struct{})}
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("revlog"))
	log, err := revlog.Create(revlog.Options{
		FS: disk, Dir: "revlog", Clock: f.clock, SegmentBytes: 32 << 10, TailBytes: 4 << 10,
	})
	must(t, err)
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	life := lifecycle.New(f.clock)
	f.Service = New(Config{
		KV: kv, Member: leaderless{log}, Callers: &caller.Resolver{Store: auth.NewStore()},
		Ready: f.ready, Clock: f.clock, Life: life,
	})
	life.Go("timeline", f.RunTimeline)
	t.Cleanup(func() {
		life.Stop()
		kv.Close()
		must(t, log.Close())
	})
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestUsageOnce checks that one caller counts while the others wait and get the same response. A caller that
// gives up does not block the others, and no leader is needed.
func TestUsageOnce(t *testing.T) {
	f := newFixture(t)
	last := <-f.usage
	responses := make([]*keelsonv1.UsageResponse, 8)
	var callers sync.WaitGroup
	for i := range responses {
		callers.Go(func() {
			var err error
			responses[i], err = f.Usage(t.Context(), &keelsonv1.UsageRequest{})
			if err != nil {
				t.Errorf("Usage failed: %v", err)
			}
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := f.Usage(ctx, &keelsonv1.UsageRequest{}); err == nil {
		t.Error("got a response while another caller was counting")
	}
	f.usage <- last
	callers.Wait()
	for _, a := range responses {
		if a == nil || a != responses[0] {
			t.Errorf("got %v, want the same response as the first caller", a)
		}
	}
}
