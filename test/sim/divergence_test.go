package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/scrub"
	"keelson/internal/storage/datadir"
)

// TestDivergence makes one member apply a write differently, with no way to repair itself. The member must
// withdraw within ten seconds, and again right after a restart. It must also give up the leadership, so that the
// others keep accepting writes.
func TestDivergence(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, plainSeed, 3, false)
		defer s.end()
		s.write(100)
		s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
		s.stop(s.b)
		s.write(100) // the stopped member will now need a snapshot
		s.revive(s.b)
		s.allEqual(25 * time.Second)

		victim := s.b.process.Load().ID()
		s.diverge(victim)
		must(t, s.c.leader().Server.Leader().TransferTo(t.Context(), victim))
		if !s.c.until(10*time.Second+time.Second/4, s.b.isWithdrawn) {
			t.Fatal("the member did not withdraw within one digest interval")
		}
		s.c.must("another leader", func() bool {
			l := s.c.leader()
			return l != nil && l.node != s.b
		})
		passTime(t.Context(), 30*time.Second)
		s.wantWithdrawn(victim)

		s.stop(s.b)
		s.revive(s.b)
		if !s.c.until(3*time.Second, s.b.isWithdrawn) {
			t.Error("the member did not withdraw within three seconds of its restart")
		}
	})
}

// wantWithdrawn checks that exactly these members have withdrawn, and that the cluster accepts writes.
func (s *scenario) wantWithdrawn(want ...base.MemberID) {
	s.t.Helper()
	for _, b := range s.c.present() {
		l := b.process.Load()
		if l == nil || b.hasEnded() {
			continue
		}
		if got := b.isWithdrawn(); got != slices.Contains(want, l.ID()) {
			s.t.Errorf("%s: withdrawn is %v, want %v", b.name, got, !got)
		}
		if alarms := l.Server.Alarms(); len(alarms) > 0 {
			s.t.Fatalf("%s has the alarms %v, want none", b.name, alarms)
		}
	}
	s.write(1)
}

// diverge makes a write that each of the given followers applies with a different key.
func (s *scenario) diverge(victims ...base.MemberID) {
	key := fmt.Append(nil, "k", s.acked)
	tamper := func(f func(*raftpb.Message)) {
		s.c.chaos.mu.Lock()
		defer s.c.chaos.mu.Unlock()
		s.c.chaos.tamper = f
	}
	tamper(func(m *raftpb.Message) {
		if i := slices.Index(victims, base.MemberID(m.GetTo())); i >= 0 {
			for _, e := range m.Entries {
				e.Data = bytes.ReplaceAll(e.Data, key, append([]byte{'k', 'a' + byte(i)}, key[2:]...))
			}
		}
	})
	s.write(1)
	passTime(context.Background(), 5*glance)
	tamper(nil)
}

// restartingScenario returns a cluster whose members exit when they need a repair, expecting to be restarted. It
// sets s.b to a follower.
func restartingScenario(t *testing.T, members int) *scenario {
	s := &scenario{t: t, c: newCluster(plainSeed, members, nothing)}
	for _, b := range s.c.present() {
		b.restarts = true
		s.revive(b)
	}
	s.c.allServe()
	s.write(100)
	s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
	return s
}

// TestDivergenceRepaired checks that a diverged follower or leader stops on its own and is repaired at its
// next startup. No alarm is raised, so writes continue.
func TestDivergenceRepaired(t *testing.T) {
	skipIfShort(t)
	for _, leads := range []bool{false, true} {
		for i, e := range endings {
			if !*allRepairs && i != map[bool]int{true: 0, false: 2}[leads] {
				continue
			}
			t.Run(fmt.Sprint("leads ", leads, ", ", e.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := restartingScenario(t, 3)
					defer s.end()
					s.allEqual(25 * time.Second) // the next comparison is ten seconds away
					l, start := s.b.process.Load(), time.Now()
					s.diverge(l.ID())
					if leads {
						must(t, s.c.leader().Server.Leader().TransferTo(t.Context(), l.ID()))
					}
					err := s.whileWriting(func() error {
						select {
						case err := <-l.Ended():
							return err
						case <-time.After(patience):
							return nil
						}
					})
					if took := time.Since(start); !errors.Is(err, repair.ErrRestart) || took > 15*time.Second || s.c.leader() == l {
						t.Fatalf("got %v after %v, want ErrRestart within 15s and a different leader", err, took)
					}
					e.end(s.b)
					s.c.must("its end", s.b.hasEnded)
					left, err := lostquorum.Read(
						t.Context(),
						lostquorum.Source{FS: s.b.disk, Dirs: datadir.Of(dataDir, ""), Clock: clock.Real{}},
					)
					must(t, err)
					if r := left.Report; r.Data != lostquorum.Damaged || !strings.Contains(r.Damage, "differs") {
						t.Errorf("etcdutl recover reports %s: %s; want damaged data with \"differs\" in the reason",
							r.Data, r.Damage)
					}
					must(t, left.Close())
					s.b.damaged = true
					must(t, s.whileWriting(func() error { return s.b.start(context.Background()) }))
					s.allEqual(25 * time.Second)
					s.isRenewed(scrub.Divergence, l.ID())
				})
			})
		}
	}
}

// TestDivergenceStays checks that when no repair is possible, every member keeps running and writes continue. A
// diverged member withdraws only if a majority of the members agree with each other.
func TestDivergenceStays(t *testing.T) {
	skipIfShort(t)
	for _, c := range []struct{ members, differ, down int }{{2, 1, 0}, {3, 2, 0}, {3, 1, 1}, {5, 2, 0}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := restartingScenario(t, c.members)
				defer s.end()
				leader := s.c.leader()
				followers := slices.DeleteFunc(s.c.present(), func(b *node) bool { return b == leader.node })
				var victims []base.MemberID
				for _, b := range followers[:c.differ] {
					victims = append(victims, b.process.Load().ID())
				}
				for _, b := range followers[c.differ:][:c.down] {
					b.powerCut(memfs.CrashKill)
				}
				s.diverge(victims...)
				passTime(context.Background(), 30*time.Second)
				if len(leader.Server.HashCheck.Equality().Different) != c.differ {
					t.Errorf("the leader found %+v, want %d different members", leader.Server.HashCheck.Equality(), c.differ)
				}
				if equal := c.members - c.differ - c.down; equal <= c.members/2 {
					victims = nil
				}
				s.wantWithdrawn(victims...)
				for _, b := range s.c.present() {
					if l := b.process.Load(); l != nil && len(l.Ended()) > 0 {
						t.Errorf("%s stopped, want it to keep running", b.name)
					}
				}
			})
		})
	}
}

// allEqual waits, up to the given time limit, until every member has confirmed that its data matches the other
// members' data.
func (s *scenario) allEqual(within time.Duration) {
	s.t.Helper()
	start := map[*node]time.Time{}
	for _, b := range s.c.present() {
		start[b] = b.clock.Now()
	}
	if !s.c.until(within, func() bool {
		for _, b := range s.c.present() {
			if e := b.process.Load().Server.HashCheck.Equality(); !e.Time.After(start[b]) || len(e.Different) > 0 {
				return false
			}
		}
		return true
	}) {
		s.t.Error("the members do not find that they are equal")
	}
}

// TestCopyIsNoWitness checks that a member whose data came from a diverged leader's snapshot does not count as a
// vote against the correct member, even after restarts. If the member received the snapshot before the divergence,
// its vote does count, and the diverged member is outvoted.
func TestCopyIsNoWitness(t *testing.T) {
	skipIfShort(t)
	for _, copiedBefore := range []bool{false, true} {
		t.Run(fmt.Sprint("copied before ", copiedBefore), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScenario(t, plainSeed, 3, false)
				defer s.end()
				s.write(100)
				good := s.c.leader().node
				others := slices.DeleteFunc(s.c.present(), func(b *node) bool { return b == good })
				bad, copied := others[0], others[1]
				victim := bad.process.Load().ID()
				s.stop(copied)
				s.write(100) // the stopped member will now need a snapshot
				var want []base.MemberID
				if copiedBefore {
					s.revive(copied)
					s.allEqual(25 * time.Second)
					passTime(t.Context(), time.Second)
					copied.powerCut(memfs.CrashKill)
					s.c.must("its end", copied.hasEnded)
					want = append(want, victim)
				}
				s.diverge(victim)
				if !copiedBefore {
					s.write(100)
					must(t, s.c.leader().Server.Leader().TransferTo(t.Context(), victim))
				}
				s.revive(copied)
				passTime(t.Context(), 25*time.Second)
				s.wantWithdrawn(want...)
				for _, b := range []*node{copied, good} {
					s.stop(b)
					s.revive(b)
					passTime(t.Context(), 25*time.Second)
				}
				s.wantWithdrawn(want...)
				if copiedBefore {
					s.stop(copied)
					s.write(100)
					s.revive(copied) // receiving another snapshot must not change the verdict
					passTime(t.Context(), 25*time.Second)
					s.wantWithdrawn(want...)
					must(t, good.process.Load().Server.HashCheck.CheckWitnesses(t.Context(), victim))
					return
				}
				if err := bad.process.Load().Server.HashCheck.CheckWitnesses(t.Context(), good.process.Load().ID()); err == nil {
					t.Error("CheckWitnesses allows a repair of the correct member, want an error")
				}
			})
		})
	}
}
