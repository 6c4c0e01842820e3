package sim

import (
	"context"
	"io"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
)

// requestFault delays or fails a Put, or a List, whose name is "list".
type requestFault func(ctx context.Context, name string) error

// failing returns a fault for the requests whose names contain the given text.
func failing(text string) requestFault {
	return func(_ context.Context, name string) error {
		if strings.Contains(name, text) {
			return errAway
		}
		return nil
	}
}

// hanging is like failing, but the requests never end by themselves. If once is set, only the first one hangs.
func hanging(text string, once bool) requestFault {
	var hung atomic.Bool
	return func(ctx context.Context, name string) error {
		if !strings.Contains(name, text) || once && hung.Swap(true) {
			return nil
		}
		<-ctx.Done()
		return ctx.Err()
	}
}

// heartbeatWatcher is a store that injects faults, and measures the time between two stored heartbeats.
type heartbeatWatcher struct {
	backup.Store

	mu      sync.Mutex
	fault   requestFault // may be nil
	last    time.Time
	longest time.Duration
}

// watch replaces the fault, and starts a new measurement.
func (w *heartbeatWatcher) watch(fault requestFault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fault, w.last, w.longest = fault, clock.Real{}.Now(), 0
}

// longestSilence returns the longest time without a heartbeat since the measurement started.
func (w *heartbeatWatcher) longestSilence() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(w.longest, clock.Real{}.Now().Sub(w.last))
}

func (w *heartbeatWatcher) begin(ctx context.Context, name string) error {
	w.mu.Lock()
	fault := w.fault
	w.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(ctx, name)
}

func (w *heartbeatWatcher) List(ctx context.Context, prefix string) ([]backup.Object, error) {
	if err := w.begin(ctx, "list"); err != nil {
		return nil, err
	}
	return w.Store.List(ctx, prefix)
}

func (w *heartbeatWatcher) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	if err := w.begin(ctx, name); err != nil {
		return 0, err
	}
	n, err := w.Store.Put(ctx, name, r)
	if err == nil && path.Base(name) == "heartbeat" {
		w.mu.Lock()
		defer w.mu.Unlock()
		now := clock.Real{}.Now()
		w.longest, w.last = max(w.longest, now.Sub(w.last)), now
	}
	return n, err
}

// watchedCluster is a cluster whose heartbeats are watched.
type watchedCluster struct {
	*scenario
	*heartbeatWatcher
	bucket *bucket // bypasses the watcher
}

// inWatched runs a test on a cluster that starts with the given fault, which may be nil.
func inWatched(t *testing.T, members int, fault requestFault, test func(t *testing.T, c watchedCluster)) {
	inWatchedWith(t, members, nil, fault, test)
}

// inWatchedWith is like inWatched, but lets a function change the members' flags.
func inWatchedWith(
	t *testing.T,
	members int,
	configure func(*config.Config),
	fault requestFault,
	test func(t *testing.T, c watchedCluster),
) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(t)
		c := watchedCluster{&scenario{t: t, c: newCluster(1, members, nothing)}, &heartbeatWatcher{Store: b.Store}, b}
		defer c.end()
		c.watch(fault)
		c.c.backups, c.c.configure = c.heartbeatWatcher, configure
		for _, machine := range c.c.present() {
			c.revive(machine)
		}
		c.c.allServe()
		test(t, c)
	})
}

// stored returns the only generation in the repository.
func (c watchedCluster) stored() *backup.Generation {
	c.t.Helper()
	catalog, err := c.bucket.catalog()
	must(c.t, err)
	if len(catalog.Generations) != 1 {
		c.t.Fatalf("the repository has %d generations, want 1", len(catalog.Generations))
	}
	return catalog.Generations[0]
}

func (c watchedCluster) checkSilence(limit time.Duration) {
	c.t.Helper()
	if got := c.longestSilence(); got > limit {
		c.t.Errorf("the longest time without a heartbeat was %v, want at most %v", got, limit)
	}
}

// TestHeartbeatDespiteFaults checks that the heartbeat does not depend on the other requests, and that it does not
// claim that a write is saved while that write cannot be stored.
func TestHeartbeatDespiteFaults(t *testing.T) {
	for _, test := range []struct {
		name    string
		fault   requestFault
		unsaved bool
	}{
		{"log fails", failing("/log/"), true},
		{"log hangs", hanging("/log/", false), true},
		{"listing fails", failing("list"), false},
		{"listing hangs", hanging("list", false), false},
		{"one heartbeat hangs", hanging("heartbeat", true), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWatched(t, 1, nil, func(t *testing.T, c watchedCluster) {
				c.saved(c.bucket, c.put("k"))
				c.saved(c.bucket, c.put("k"))
				before := c.stored().Progress()
				c.watch(test.fault)
				c.put("k")
				written := c.c.present()[0].clock.Now()
				passTime(t.Context(), 3*time.Minute)
				c.checkSilence(time.Minute)
				g := c.stored()
				if got := g.Progress(); got.Heartbeats < before.Heartbeats+3 || g.Err() != nil {
					t.Errorf("the progress went from %+v to %+v with error %v, want at least 3 heartbeats and no error",
						before, got, g.Err())
				}
				if until := g.Until().Time(); test.unsaved && until.After(written) {
					t.Errorf("the backups claim to be complete until %v, but lack a write from %v", until, written)
				}
			})
		})
	}
}

// TestHeartbeatDuringFirstBase checks the heartbeat of a generation that cannot be restored yet.
func TestHeartbeatDuringFirstBase(t *testing.T) {
	// Each base is followed by a heartbeat of its own.
	var hasBase atomic.Bool
	afterBase := hanging("heartbeat", true)
	for name, fault := range map[string]requestFault{
		"base fails": failing("snapshot"),
		"base hangs": hanging("snapshot", false),
		"heartbeat of the base hangs": func(ctx context.Context, name string) error {
			if strings.Contains(name, "snapshot") {
				hasBase.Store(true)
			}
			if !hasBase.Load() {
				return nil
			}
			return afterBase(ctx, name)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWatched(t, 1, fault, func(t *testing.T, c watchedCluster) {
				passTime(t.Context(), 3*time.Minute)
				c.checkSilence(time.Minute)
				c.watch(nil)
				if err := c.stored().Err(); err != nil {
					t.Errorf("the repository has the problem %v, want none", err)
				}
			})
		})
	}
}

// TestHeartbeatWithoutLog checks that the heartbeat continues with --backup-log-interval=0, and claims no more than
// the base.
func TestHeartbeatWithoutLog(t *testing.T) {
	basesOnly := func(cfg *config.Config) { cfg.Backup.LogInterval = 0 }
	inWatchedWith(t, 1, basesOnly, nil, func(t *testing.T, c watchedCluster) {
		passTime(t.Context(), 10*time.Second)
		c.put("k")
		passTime(t.Context(), 3*time.Minute)
		c.checkSilence(45 * time.Second)
		g := c.stored()
		if want := g.NewestBase().Position.Time; g.Until() != want || len(g.Logs) > 0 {
			t.Errorf("the backups have %d log files and last until %s, want none and %s", len(g.Logs), g.Until(), want)
		}
	})
}

// TestHeartbeatIsRetried checks that the heartbeat returns within seconds of the store, however long that was away.
func TestHeartbeatIsRetried(t *testing.T) {
	inWatched(t, 1, nil, func(t *testing.T, c watchedCluster) {
		c.saved(c.bucket, c.put("k"))
		for _, outage := range []time.Duration{100 * time.Second, 110 * time.Second} {
			c.watch(failing("heartbeat"))
			passTime(t.Context(), outage)
			if status := c.backupStatus(); len(status.Problems) == 0 {
				t.Error("the status has no problems while the heartbeat fails, want one")
			}
			before := c.stored().Progress()
			c.watch(nil)
			passTime(t.Context(), 4*time.Second)
			if got := c.stored().Progress(); got.Heartbeats <= before.Heartbeats {
				t.Errorf("4s after the outage the count is %d, want more than %d", got.Heartbeats, before.Heartbeats)
			}
			if status := c.backupStatus(); len(status.Problems) > 0 {
				t.Errorf("after the outage the status has the problems %q, want none", status.Problems)
			}
		}
	})
}

// TestHeartbeatDuringLeaderChanges replaces each leader before it has read the repository.
func TestHeartbeatDuringLeaderChanges(t *testing.T) {
	inWatched(t, 3, nil, func(t *testing.T, c watchedCluster) {
		c.saved(c.bucket, c.put("k"))
		c.saved(c.bucket, c.put("k"))
		c.watch(hanging("list", false))
		var before *backup.Generation
		for i := range 3 {
			must(t, c.c.leader().Server.Leader().TransferTo(t.Context(), c.follower().process.Load().ID()))
			passTime(t.Context(), 5*time.Second)
			if i == 0 {
				before = c.stored()
			}
			c.put("k")
			passTime(t.Context(), 35*time.Second)
		}
		c.checkSilence(40 * time.Second)
		g := c.stored()
		if g.Progress() == before.Progress() || g.Until() != before.Until() || g.Err() != nil {
			t.Errorf("got progress %+v, backups until %s and error %v; want more than %+v, still until %s, and no error",
				g.Progress(), g.Until(), g.Err(), before.Progress(), before.Until())
		}
	})
}

// TestLaterGenerationIsReported checks that a member reports a generation that was added after its own, and goes on.
func TestLaterGenerationIsReported(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		l := s.c.leader()
		check := func(want int) {
			t.Helper()
			passTime(t.Context(), 6*time.Minute)
			if figures, _ := l.Backups.Figures(); figures.LaterGenerations != want {
				t.Errorf("the metric counts %d later generations, want %d", figures.LaterGenerations, want)
			}
			status, err := l.Backups.BackupStatus(operator.context(t.Context()), &keelsonv1.BackupStatusRequest{})
			must(t, err)
			all := strings.Join(status.Problems, "\n")
			if len(status.Problems) != want || strings.Count(all, "later generation") != want {
				t.Errorf("the status has the problems %q, want %d about a later generation", status.Problems, want)
			}
			s.saved(b, s.put("k"))
		}
		later := base.Generation{ID: 0x1234, Parent: l.Server.Generation.Current().ID, Reason: base.ReasonBackupRestore}
		_, _, err := backup.NewRepository(b.Store, nil).NewWriter(t.Context(), backup.WriterConfig{Generation: later})
		must(t, err)
		check(1)
		must(t, b.disk.RemoveAll("/backups/"+later.ID.String()))
		check(0)
	})
}
