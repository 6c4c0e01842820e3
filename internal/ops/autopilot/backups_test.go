package autopilot

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// flakyStore is a store whose listings can be made to fail or hang.
type flakyStore struct {
	backup.Store
	fails, hangs atomic.Bool
}

func (s *flakyStore) String() string { return "the store" }

func (s *flakyStore) List(ctx context.Context, prefix string) ([]backup.Object, error) {
	if s.hangs.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if s.fails.Load() {
		return nil, errors.New("no route")
	}
	return s.Store.List(ctx, prefix)
}

// newBackups returns a store with the backups of a cluster, and a function that writes that cluster's heartbeat.
func newBackups(t *testing.T) (*flakyStore, func()) {
	mem := memfs.NewMem()
	must(t, mem.MkdirAll("/backups"))
	store, err := backup.OpenStore("file:///backups", backup.Outside{FS: mem, Clock: clock.Real{}})
	must(t, err)
	r := backup.NewRepository(store, nil)
	c := backuptest.NewCluster(t, 1).Connect(r)
	c.Write(3)
	c.Base()
	c.Log()
	return &flakyStore{Store: store}, func() { must(t, r.KeepAlive(t.Context(), 1)) }
}

// pass lets time pass on the fake clock of a synctest bubble, and waits for what that causes.
func pass(d time.Duration) {
	<-clock.Real{}.NewTimer(d).C()
	synctest.Wait()
}

func TestBackupWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, heartbeat := newBackups(t)
		w := &backupWatcher{
			repository: backup.NewRepository(store, nil), readable: true,
			life: lifecycle.New(clock.Real{}), now: clock.Real{}.Now, wanted: make(chan struct{}, 1),
		}
		defer w.life.Stop()
		w.life.Go("watcher", func() { w.run(nil) })
		watch := func(d time.Duration) *backupView {
			for range d / time.Second {
				w.current()
				pass(time.Second)
			}
			return w.current()
		}
		wantQuiet := func(when string, changed bool) {
			t.Helper()
			b := watch(time.Minute)
			if !b.exist() || b.changed != changed || b.quiet > time.Minute || b.quiet < time.Minute-3*backupPause {
				t.Errorf("a minute %s: exist = %v, changed = %v and quiet = %v; want true, %v and nearly a minute",
					when, b.exist(), b.changed, b.quiet, changed)
			}
		}
		wantText(t, "before the first reading", w.current().problem(), "has not been read yet")
		wantQuiet("after the first reading", false)
		heartbeat()
		wantQuiet("after a heartbeat", true)

		store.fails.Store(true)
		wantText(t, "during an outage", watch(2*backupPause).problem(), "no route")
		store.fails.Store(false)
		wantQuiet("after an outage", false)

		pass(time.Hour)
		wantText(t, "after an hour without readings", w.current().problem(), "has not been read yet")
		wantQuiet("after a gap", false)

		store.hangs.Store(true)
		wantText(t, "while the store hangs", watch(backupTimeout+2*backupPause).problem(), "cannot be read")
	})
}

func TestCheckQuiet(t *testing.T) {
	for _, c := range []struct {
		name          string
		change        func(*backupView)
		quiet, waited time.Duration
		want          string
	}{
		{"long enough", func(*backupView) {}, aliveTime, 0, "true <nil>"},
		{"not long enough", func(*backupView) {}, aliveTime - time.Second, time.Hour, "false <nil>"},
		{"not read yet", func(b *backupView) { b.catalog = nil }, time.Hour, 0, "false <nil>"},
		{"an outage", func(b *backupView) { b.catalog, b.err = nil, errors.New("no route") }, 0, 0, "no route"},
		{"a change before the order", func(b *backupView) { b.changed = true }, time.Minute, time.Minute, "false <nil>"},
		{"a change after the order", func(b *backupView) { b.changed = true }, 0, time.Minute, "still writes"},
	} {
		b := quietBackups()
		b.quiet = c.quiet
		c.change(b)
		quiet, err := checkQuiet(b, c.waited)
		wantText(t, c.name, fmt.Sprint(quiet, err), c.want)
	}
}
