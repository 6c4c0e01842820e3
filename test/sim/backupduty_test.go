package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/ops/backup"
)

// inBackedUp runs a test on a cluster whose first base and first log file are stored.
func inBackedUp(t *testing.T, members int, test func(t *testing.T, s *scenario, b *bucket)) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, members)
		defer s.end()
		s.saved(b, s.put("k"))
		s.saved(b, s.put("k"))
		test(t, s, b)
	})
}

// restored returns the point that a selector restores, and the number of its users and roles.
func (s *scenario) restored(b *bucket, selector backup.Selector) (p backup.Point, authEntries int) {
	s.t.Helper()
	state, err := b.restore(selector)
	must(s.t, err)
	must(s.t, state.Close())
	return state.Point, len(state.Content.Auth)
}

// TestBackupOfRolledBackDisk starts a member from an old copy of its disk. Whatever the member does before it reaches
// the repository, it must start a new generation instead of continuing the old log.
func TestBackupOfRolledBackDisk(t *testing.T) {
	for _, c := range []struct {
		name    string
		writes  int
		compact bool
	}{{"behind", 1, false}, {"level", 5, false}, {"ahead", 20, false}, {"ahead and compacted", 20, true}} {
		t.Run(c.name, func(t *testing.T) {
			inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
				machine := s.c.present()[0]
				s.stop(machine)
				copied := machine.disk.CrashClone(memfs.CrashKill, 1)
				s.revive(machine)
				var revision int64
				for range 5 {
					revision = s.put("old")
				}
				old := s.saved(b, revision)
				s.stop(machine)

				b.set(true)
				machine.disk = copied
				s.revive(machine)
				for range c.writes {
					revision = s.put("new")
				}
				if c.compact {
					s.compact(revision)
				}
				b.set(false)
				s.c.must("a new generation", func() bool { return s.c.leader().Server.Generation.Current().ID != old.ID })
				s.saved(b, revision)
				passTime(t.Context(), 3*time.Minute)
				g := s.saved(b, s.put("new"))
				if d := g.Description; d.Parent != old.ID || d.Reason != base.ReasonFork || g.Err() != nil {
					t.Errorf("the new generation is %+v with error %v, want an intact fork of %s", d, g.Err(), old.ID)
				}
				if p, _ := s.restored(b, backup.Selector{Generation: g.ID.String()}); p.Revision != g.Newest.Revision {
					t.Errorf("the new generation ends at %s, want revision %d", p, g.Newest.Revision)
				}
				if p, _ := s.restored(b, backup.Selector{Generation: old.ID.String()}); p.Revision != old.Newest.Revision {
					t.Errorf("the old generation ends at %s, want revision %d", p, old.Newest.Revision)
				}
			})
		})
	}
}

// TestSlowTakeoverDoesNotFork lets a new leader write to the repository while the old one is still listing it.
func TestSlowTakeoverDoesNotFork(t *testing.T) {
	inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
		before := s.c.leader().Server.Generation.Current().ID
		b.slow(300 * time.Millisecond)
		for range 10 {
			s.write(3)
			_ = s.c.leader().Server.Leader().TransferTo(t.Context(), s.follower().process.Load().ID())
			passTime(t.Context(), 3*time.Second)
		}
		b.slow(0)
		if g := s.saved(b, s.put("k")); g.ID != before || g.Err() != nil {
			t.Errorf("got generation %s with error %v, want %s without gaps", g.ID, g.Err(), before)
		}
	})
}

// TestBackupOfIdleAuthChange checks that a new role is backed up although no key changes.
func TestBackupOfIdleAuthChange(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		_, before := s.restored(b, backup.Selector{})
		_, _, err := s.c.leader().Server.Users.AuthRequest(
			operator.context(t.Context()), wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: "new"})
		must(t, err)
		passTime(t.Context(), 3*time.Second)
		if _, after := s.restored(b, backup.Selector{}); after <= before {
			t.Errorf("the restored state has %d auth entries, want more than %d", after, before)
		}
	})
}

// TestBackupTimesWithSlowStore checks that a restore by time has no later write, and lacks no write that is more than
// a moment older, although every request to the store takes many seconds.
func TestBackupTimesWithSlowStore(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		b.slow(7 * time.Second)
		sent := map[int64]time.Time{}
		var revision int64
		for range 15 {
			passTime(t.Context(), 2500*time.Millisecond)
			now := s.c.present()[0].clock.Now()
			revision = s.put("k")
			sent[revision] = now
		}
		b.slow(0)
		s.saved(b, revision)
		for revision, at := range sent {
			if p, _ := s.restored(b, backup.Selector{Time: at.Add(-time.Millisecond)}); p.Revision != revision-1 {
				t.Errorf("just before revision %d was sent: restored %s, want the revision before", revision, p)
			}
		}
	})
}

// TestWrongDataIsNotBackedUp gives the leadership to a member whose data differs from the others'. It must not take a
// base, either before or after it is outvoted.
func TestWrongDataIsNotBackedUp(t *testing.T) {
	inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
		s.allEqual(25 * time.Second) // the next comparison is ten seconds away
		machine := s.follower()
		victim := machine.process.Load()
		before := s.saved(b, s.put("k"))
		s.diverge(victim.ID())
		s.saved(b, s.put("k"))
		must(t, s.c.leader().Server.Leader().TransferTo(t.Context(), victim.ID()))
		s.c.must("the new leader", func() bool { return victim.MakesBackups() })
		_, err := victim.Backups.BackupNow(operator.context(t.Context()), &keelsonv1.BackupNowRequest{Wait: true})
		if err == nil {
			t.Error("the diverged member took a base")
		}
		s.c.must("the member to withdraw", machine.isWithdrawn)
		passTime(t.Context(), 5*time.Second)
		g := s.saved(b, s.put("k"))
		if g.ID != before.ID || len(g.Bases) != 1 || g.Err() != nil {
			t.Errorf("got generation %s with %d bases and error %v, want %s with one base and no error",
				g.ID, len(g.Bases), g.Err(), before.ID)
		}
		s.restored(b, backup.Selector{})
	})
}

// TestWrongDataStartsNoChain is like TestWrongDataIsNotBackedUp, but the repository is empty, so nothing in it shows
// that the member's data is wrong.
func TestWrongDataStartsNoChain(t *testing.T) {
	inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
		s.allEqual(25 * time.Second)
		victim := s.follower().process.Load()
		b.set(true)
		s.diverge(victim.ID())
		must(t, s.c.leader().Server.Leader().TransferTo(t.Context(), victim.ID()))
		s.c.must("the new leader", func() bool { return victim.MakesBackups() })
		must(t, b.disk.RemoveAll("/backups/"+victim.Server.Generation.Current().ID.String()))
		b.set(false)
		_, err := victim.Backups.BackupNow(operator.context(t.Context()), &keelsonv1.BackupNowRequest{AcceptLoss: true})
		if err == nil || !strings.Contains(err.Error(), "differs") {
			t.Errorf("BackupNow on the diverged member: got %v, want an error about its data", err)
		}
	})
}

// TestBackupAfterRestart kills the only member after a compaction and a checkpoint, before the changes are saved.
func TestBackupAfterRestart(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		machine := s.c.present()[0]
		for _, mode := range []memfs.CrashMode{memfs.CrashKill, memfs.CrashLose} {
			b.set(true)
			var acked []int64
			for range 100 {
				acked = append(acked, s.put("k"))
			}
			s.compact(acked[99])
			must(t, s.c.leader().Server.TakeCheckpoint(t.Context(), 2))
			machine.powerCut(mode)
			s.revive(machine)
			passTime(t.Context(), 2*time.Minute) // long enough for reclaiming
			b.set(false)
			if g := s.saved(b, acked[99]); g.Err() != nil {
				t.Fatalf("after a restart: got %v, want no gap", g.Err())
			}
			s.canRestore(b, acked[10], acked)
		}
	})
}

// TestBackupAtShutdown checks that the last write is saved when all members stop at once or the leader stops last,
// and that a store that hangs does not hold up the shutdown.
func TestBackupAtShutdown(t *testing.T) {
	for _, pause := range []time.Duration{0, 10 * time.Second} {
		t.Run(fmt.Sprint("leader stops after ", pause), func(t *testing.T) {
			inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
				revision := s.put("k")
				leader := s.c.leader().node
				for _, other := range s.c.present() {
					if other != leader {
						other.stop()
					}
				}
				passTime(t.Context(), pause)
				s.stop(leader)
				if p, _ := s.restored(b, backup.Selector{}); p.Revision != revision {
					t.Errorf("latest is %s, want revision %d", p, revision)
				}
			})
		})
	}
	t.Run("store hangs", func(t *testing.T) {
		inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
			b.slow(time.Hour)
			s.put("k")
			start := clock.Real{}.Now()
			s.stop(s.c.present()[0])
			if took := (clock.Real{}).Now().Sub(start); took > 5*time.Second {
				t.Errorf("the shutdown took %v of virtual time, want at most 5s", took)
			}
		})
	})
}

// TestBackupStatusIsCurrent checks that a follower notices a log that is behind, and that the member on duty finds
// damage inside a file by itself.
func TestBackupStatusIsCurrent(t *testing.T) {
	inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
		problems := func(l *process) string {
			st, err := l.Backups.BackupStatus(operator.context(t.Context()), &keelsonv1.BackupStatusRequest{})
			must(t, err)
			return strings.Join(st.Problems, "\n")
		}
		follower := s.follower().process.Load()
		for range 20 {
			passTime(t.Context(), 13*time.Second)
			if got := problems(follower) + problems(s.c.leader()); got != "" {
				t.Fatalf("an idle cluster has the problems %q, want none", got)
			}
		}
		b.disk.SetQuota(b.disk.UsedBytes())
		revision := s.put("k")
		passTime(t.Context(), 20*time.Second)
		if got := problems(follower); !strings.Contains(got, "behind") {
			t.Errorf("with a full store, the follower reports %q, want that the log is behind", got)
		}
		b.disk.SetQuota(0)

		snapshot := s.saved(b, revision).NewestBase().Name + "/snapshot.db.zst"
		objects, err := b.List(t.Context(), snapshot)
		must(t, err)
		_, err = b.Put(t.Context(), snapshot, strings.NewReader(strings.Repeat("x", int(objects[0].Bytes))))
		must(t, err)
		passTime(t.Context(), 3*time.Minute)
		if got := problems(s.c.leader()); !strings.Contains(got, snapshot) {
			t.Errorf("the leader reports %q, want damage in %s", got, snapshot)
		}
		if g := s.saved(b, s.put("k")); len(g.Bases) != 2 {
			t.Errorf("there are %d bases, want a second one that replaces the damaged one", len(g.Bases))
		}
	})
}

// TestBackupReadStaysInside checks that clients can list and read only the objects of generations.
func TestBackupReadStaysInside(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		ctx, l := operator.context(t.Context()), s.c.leader()
		for _, name := range []string{"other", "../secret"} {
			_, err := b.Put(ctx, name, strings.NewReader("secret"))
			must(t, err)
		}
		read := func(name string) (n int64, err error) {
			err = l.Backups.BackupRead(ctx, &keelsonv1.BackupReadRequest{Name: name},
				func(r *keelsonv1.BackupReadResponse) error {
					n += int64(len(r.Data))
					return nil
				})
			return n, err
		}
		var listed []*keelsonv1.BackupObject
		must(t, l.Backups.BackupObjects(ctx, &keelsonv1.BackupObjectsRequest{},
			func(r *keelsonv1.BackupObjectsResponse) error {
				listed = slices.Concat(listed, r.Objects)
				return nil
			}))
		if len(listed) == 0 {
			t.Error("no objects are listed")
		}
		for _, o := range listed {
			if n, err := read(o.Name); n != o.Bytes || err != nil {
				t.Errorf("reading %s: got %d bytes and %v, want %d bytes", o.Name, n, err, o.Bytes)
			}
		}
		id := l.Server.Generation.Current().ID.String()
		for name, want := range map[string]errs.Code{
			"other": errs.InvalidArgument, "../secret": errs.InvalidArgument, "/secret": errs.InvalidArgument,
			id + "/../../secret": errs.InvalidArgument, id + `/..\..\secret`: errs.InvalidArgument,
			id + "/missing": errs.NotFound,
		} {
			n, err := read(name)
			if got, ok := err.(*errs.Error); n > 0 || !ok || got.Code != want {
				t.Errorf("reading %q: got %d bytes and %v, want code %d", name, n, err, want)
			}
		}
	})
}

// TestEmptyMemberWaitsForBackups checks that a member that lost its disk writes nothing while the repository holds
// backups or cannot be read, and starts once the repository is empty.
func TestEmptyMemberWaitsForBackups(t *testing.T) {
	inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
		machine := s.c.present()[0]
		id := s.c.leader().Server.Generation.Current().ID
		s.stop(machine)
		machine.disk = memfs.NewMem()
		for _, away := range []bool{false, true} {
			b.set(away)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			err := machine.start(ctx)
			cancel()
			if _, missing := machine.disk.Stat(dataDir); err == nil || missing == nil {
				t.Fatalf("store away = %t: the start returned %v and the data directory %v, want a wait and no directory",
					away, err, missing)
			}
		}
		b.set(false)
		must(t, b.disk.RemoveAll("/backups/"+id.String()))
		s.revive(machine)
		s.saved(b, s.put("k"))
	})
}

// TestLateMemberDoesNotWait checks that a founding member can start after the others have taken backups.
func TestLateMemberDoesNotWait(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(t)
		s := &scenario{t: t, c: newCluster(1, 3, nothing)}
		defer s.end()
		s.c.backups = b
		machines := s.c.present()
		s.revive(machines[0])
		s.revive(machines[1])
		s.saved(b, s.put("k"))
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		must(t, machines[2].start(ctx))
		s.c.allServe()
	})
}
