package sim

import (
	"context"
	"flag"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// These tests cover a member that repairs itself at startup from the leader's snapshot; see
// docs/internals/flow-repair.md.

var allRepairs = flag.Bool("sim.repairs", false, "run every repair case instead of a sample")

// down kills a follower so that the test can damage its files, and returns the follower's ID.
func (s *scenario) down() base.MemberID {
	s.t.Helper()
	s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
	return s.kill()
}

func (s *scenario) kill() base.MemberID {
	passTime(context.Background(), 2*time.Second) // give the member time to persist its progress
	id := s.b.process.Load().ID()
	s.b.powerCut(memfs.CrashKill)
	s.disk, s.b.damaged = s.b.disk, true
	return id
}

// spoil damages the files so that the next startup needs the given kind of repair.
func (s *scenario) spoil(kind string) {
	s.t.Helper()
	if kind == scrub.Identity {
		name := s.newest(s.walDir(), ".wal")
		var offsets []int64
		_, err := wal.Verify(s.disk, s.walDir(), func(r wal.Record) error {
			if r.File == path.Base(name) {
				offsets = append(offsets, r.Offset)
			}
			return nil
		})
		must(s.t, err)
		// Corrupt the checksum of the record that follows the member and cluster IDs.
		must(s.t, s.disk.Corrupt(name, offsets[2]+11, 1))
	} else {
		for _, dir := range s.named(memberDir, "revlog") {
			s.empty(dir)
		}
	}
	s.b.powerCut(memfs.CrashKeep) // makes the damage durable
	s.disk = s.b.disk
}

// named returns the paths in one of the damaged member's directories whose names contain the given substring.
func (s *scenario) named(dir, part string) (all []string) {
	s.t.Helper()
	names, err := s.b.disk.List(dir)
	must(s.t, err)
	for _, n := range names {
		if strings.Contains(n, part) {
			all = append(all, path.Join(dir, n))
		}
	}
	return all
}

// allVote waits until the repair has finished and each node corresponds to exactly one voting member.
func (s *scenario) allVote() {
	s.t.Helper()
	s.c.must("every member to vote", func() bool {
		members, n := s.b.process.Load().Server.Machine().Members, len(s.c.present())
		return len(members.Voters()) == n && len(members.All()) == n &&
			!slices.Contains(s.named(memberDir, "repair"), memberDir+"/repair")
	})
}

// isRenewed checks the state of a member after exactly one repair, given the kind of repair and the member's
// previous ID.
func (s *scenario) isRenewed(kind string, old base.MemberID) {
	s.t.Helper()
	s.allVote()
	s.equal()
	if id := s.b.process.Load().ID(); (id != old) != (kind == scrub.Identity) {
		s.t.Errorf("%s: member ID went from %s to %s, want a new ID only after damage to the identity", kind, old, id)
	}
	if got := scrub.ReadRepairs(s.b.disk, memberDir+"/scrub"); len(got) != 1 || got[0].Kind != kind {
		s.t.Errorf("repairs %v, want one of kind %s", got, kind)
	}
	if kept := s.named(dataDir, datadir.ReplacedPrefix); len(kept) != 1 {
		s.t.Errorf("replaced directories = %v, want one", kept)
	}
	// Check that the member can restart, and that writes survive when it is the only running member that has them.
	s.b.powerCut(memfs.CrashLose)
	s.b.damaged = false
	s.write(1)
	s.revive(s.b)
	others := slices.DeleteFunc(s.c.present(), func(b *node) bool { return b == s.b })
	others[0].powerCut(memfs.CrashLose)
	s.write(2)
	others[1].powerCut(memfs.CrashLose)
	s.revive(others[0])
	s.readsAll(others[0])
}

// whileWriting runs f while clients write to the cluster.
func (s *scenario) whileWriting(f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	for len(done) == 0 {
		s.write(1)
		passTime(context.Background(), 5*glance)
	}
	return <-done
}

// TestRenewal damages all files of one kind in a stopped member. The member starts while the cluster
// is under load, and must end up with the same data as the others.
func TestRenewal(t *testing.T) {
	skipIfShort(t)
	for i, v := range []struct{ dir, suffix string }{
		{revlogDir, ".seg"}, {revlogDir, ".idx"}, {snapDir, ".ckpt"}, {snapDir, ".index"}, {snapDir, ".mark"},
		{memberDir, "scrub"}, {memberDir + "/wal", ".wal"},
	} {
		for j, h := range harms {
			if !*allRepairs && j != (i+2)%len(harms) {
				continue
			}
			t.Run(v.suffix+", "+h.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newScenario(t, []uint64{plainSeed, encryptedSeed}[(i+j/2)%2], 3, false)
					defer s.end()
					s.write(200)
					old := s.down()
					files := slices.DeleteFunc(s.named(v.dir, v.suffix), func(n string) bool {
						// Files that are nearly empty are spare segments.
						return !strings.HasSuffix(n, v.suffix) || v.suffix == ".seg" && writtenBytes(t, s.disk, n) < 200
					})
					if len(files) == 0 {
						t.Fatal("there is no such file")
					}
					if v.suffix == ".seg" {
						files = files[:2] // each file needs a separate repair
					}
					for _, name := range files {
						f, err := s.disk.OpenReadWrite(name)
						must(t, err)
						must(t, h.do(f, writtenBytes(t, s.disk, name)))
						must(t, f.Close())
					}
					must(t, s.whileWriting(func() error { return s.b.start(context.Background()) }))
					s.readsAll(s.b)
					s.allVote()
					s.equal()
					if id := s.b.process.Load().ID(); id != old && v.suffix != ".wal" {
						t.Error("it has lost its ID")
					}
				})
			})
		}
	}
}

var renewals = []string{scrub.State, scrub.Identity}

// TestRenewalPowerCuts cuts the power at points throughout a repair, each time just before a call that modifies
// the disk. In half of the cases, the leader also loses power.
func TestRenewalPowerCuts(t *testing.T) {
	skipIfShort(t)
	modes := []memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom, memfs.CrashKill}
	stride := 13
	if *allRepairs {
		stride = 1
	}
	for _, kind := range renewals {
		for n, cut := stride, true; cut && !t.Failed(); n += stride {
			cut = false // in case -run filters this subtest out
			t.Run(fmt.Sprint(kind, " ", n), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newScenario(t, []uint64{plainSeed, encryptedSeed}[n/2%2], 3, false)
					defer s.end()
					s.write(5)
					s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
					old := s.b.process.Load().ID()
					s.readsAll(s.b)
					s.stop(s.b)
					s.disk, s.b.damaged = s.b.disk, true
					s.spoil(kind)
					s.write(2)
					cut = s.startUntil(n)
					s.b.powerCut(modes[n%len(modes)])
					if l := s.c.leader(); l != nil && n%2 == 0 {
						l.node.powerCut(memfs.CrashLose)
						s.revive(l.node)
					}
					s.c.mu.Lock()
					s.b.failure = nil
					s.c.mu.Unlock()
					s.revive(s.b)
					s.isRenewed(kind, old)
				})
			})
		}
	}
}

// startUntil starts the member and cuts its power before the nth modification of its disk. It returns false if the
// repair finishes first.
func (s *scenario) startUntil(n int) bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	disk, at := s.disk, s.disk.Ops()+n
	disk.OnOp(func(i int, _ memfs.Op, _ string) {
		if i >= at {
			cancel()
			disk.PowerOff()
		}
	})
	if err := s.b.start(ctx); ctx.Err() == nil {
		must(s.t, err)
	}
	s.c.must("the end of the repair", func() bool { _, err := disk.Stat(memberDir + "/repair"); return err != nil })
	synctest.Wait()
	return ctx.Err() != nil
}

// TestRenewalLayouts tests repairs when the member's directories are mount points and authentication is enabled.
func TestRenewalLayouts(t *testing.T) {
	skipIfShort(t)
	for _, kind := range renewals {
		synctest.Test(t, func(t *testing.T) {
			s := newScenario(t, encryptedSeed, 3, true)
			defer s.end()
			s.write(70)
			s.c.lockUp()
			s.down()
			s.spoil(kind)
			for _, dir := range []string{mountedWAL, memberDir, snapDir} {
				must(t, s.disk.Mount(dir))
			}
			s.revive(s.b)
			s.allVote()
			s.allEqual(25 * time.Second)
			if got := s.b.process.Load().Scrub.Counts().Repaired; got[kind] != 1 {
				t.Errorf("repair counts = %v, want 1 for %s", got, kind)
			}
		})
	}
}

// staysDown checks that the member refuses to start for the given reason, without changing the membership
// or its raft log.
func (s *scenario) staysDown(reason string) {
	s.t.Helper()
	state := func() string {
		log, err := vfs.ReadFile(s.disk, s.newest(s.walDir(), ".wal"), 1<<20)
		must(s.t, err)
		_, noJob := s.disk.Stat(memberDir + "/repair")
		return fmt.Sprint(log[:64], noJob, s.named(dataDir, datadir.ReplacedPrefix), s.c.journal.count("removed member"))
	}
	before := state()
	err := s.b.start(context.Background())
	s.isRejected(err)
	if err == nil || !strings.Contains(err.Error(), reason) {
		s.t.Fatalf("got error %v, want one containing %q", err, reason)
	}
	if after := state(); after != before {
		s.t.Errorf("the state changed:\nbefore: %s\nafter: %s", before, after)
	}
}

// TestRenewalRejected covers the reasons for rejecting a repair that can be tested only with a whole cluster.
// Package repair has tests for all of the conditions that the leader checks.
func TestRenewalRejected(t *testing.T) {
	skipIfShort(t)
	for name, execute := range map[string]func(s *scenario, kind string, old base.MemberID){
		"switched off": func(s *scenario, _ string, _ base.MemberID) {
			s.b.noRepair = true
			s.staysDown("is damaged")
		},
		"no quorum without it": func(s *scenario, kind string, old base.MemberID) {
			other := s.c.leader().node
			other.powerCut(memfs.CrashLose)
			s.staysDown("no leader that runs Keelson")
			s.revive(other)
			s.revive(s.b)
			s.isRenewed(kind, old)
		},
		"removed": func(s *scenario, _ string, old base.MemberID) {
			_, err := s.c.leader().Server.Cluster.MemberRemove(context.Background(), &pb.MemberRemoveRequest{ID: uint64(old)})
			must(s.t, err)
			passTime(context.Background(), time.Second)
			s.staysDown("is not a member")
		},
		"too often": func(s *scenario, kind string, _ base.MemberID) {
			times, reason, wait := 3, "replace the disk", 7*24*time.Hour
			if kind == scrub.Identity {
				times, reason, wait = 2, "within a day", 24*time.Hour
			}
			for range times {
				s.revive(s.b)
				s.allVote()
				s.write(70)
				s.kill()
				s.spoil(kind)
			}
			s.staysDown(reason)
			s.b.clock.jump(wait)
			if kind == scrub.Identity {
				s.staysDown("the cluster refuses: 2 damaged raft logs")
				return
			}
			s.revive(s.b)
			s.equal()
			if kept := s.named(dataDir, datadir.ReplacedPrefix); len(kept) != times+1 {
				s.t.Errorf("directories with replaced files: got %v, want one for each of %d repairs", kept, times+1)
			}
		},
	} {
		for _, kind := range renewals {
			if !*allRepairs && kind == scrub.State && name != "too often" {
				continue
			}
			t.Run(name+", "+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newScenario(t, plainSeed, 3, false)
					defer s.end()
					s.write(70)
					old := s.down()
					s.spoil(kind)
					execute(s, kind, old)
				})
			})
		}
	}
}

// TestRepairLimit checks that the fourth damaged file in a week is not repaired, and that reads stay correct.
func TestRepairLimit(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, plainSeed, 3, false)
		defer s.end()
		s.write(400)
		s.down()
		for _, name := range s.named(revlogDir, ".seg")[:4] {
			must(t, s.disk.Corrupt(name, writtenBytes(t, s.disk, name)/2, 1))
		}
		s.revive(s.b)
		s.scrub(s.b)
		if got := s.b.process.Load().Scrub.Counts(); got.Repaired[scrub.Values] != 3 || got.Failed[scrub.Values] == 0 {
			t.Errorf("scrub counts = %+v, want 3 repaired value files and at least one failure", got)
		}
		s.readsAll(s.b)
	})
}
