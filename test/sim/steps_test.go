package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs/memfs"
)

// TestPowerCutsWhileJoining cuts a new member's power at each step, from creating its first file to
// receiving a snapshot. After a restart it must continue as the same member and catch up completely.
func TestPowerCutsWhileJoining(t *testing.T) {
	skipIfShort(t)
	everyStep(t, 1, func(s *scenario, step int) (reached bool) {
		b := s.c.expect()
		b.joined()
		reached = s.cutWhileStarting(b, step)
		s.revive(b)
		s.put("after")
		s.c.equal(0)
		if l := b.process.Load(); uint64(l.ID()) != b.id {
			t.Errorf("power cut at step %d: member ID = %s, want %x", step, l.ID(), b.id)
		}
		s.c.remove(b)
		return reached
	})
}

// TestPowerCutsWhileInstalling cuts a member's power at each step of installing the leader's snapshot. The member
// needs the snapshot because every other member has compacted the entries that it is missing.
func TestPowerCutsWhileInstalling(t *testing.T) {
	skipIfShort(t)
	everyStep(t, 3, func(s *scenario, step int) (reached bool) {
		b := s.c.some(s.c.rng, 1)[0]
		b.powerCut(crashMode(s.c.rng))
		s.put("before")
		// A leader retains its log for a while after sending a snapshot, so another member must lead.
		old := s.c.leader().node
		old.powerCut(memfs.CrashRandom)
		s.revive(old)
		s.overwrite()
		s.b = b
		before := s.named(memberDir, "revlog") // each snapshot has its own directory
		reached = s.cutWhileStarting(b, step)
		s.revive(b)
		s.put("after")
		s.c.equal(0)
		if !slices.ContainsFunc(
			s.named(memberDir, "revlog"),
			func(dir string) bool { return !slices.Contains(before, dir) },
		) {
			t.Errorf("power cut at step %d: the member did not receive a snapshot", step)
		}
		return reached
	})
}

// everyStep creates a cluster and calls cut with step 1, 2, 3 and so on, until cut returns false.
func everyStep(t *testing.T, members int, cut func(s *scenario, step int) (reached bool)) {
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, encryptedSeed, members, false)
		defer s.end()
		s.overwrite()
		step := 1
		for cut(s, step) && !t.Failed() && len(s.c.problems) == 0 {
			step++
		}
		t.Logf("%d power cuts", step-1)
	})
}

// overwrite overwrites keys until the log has been truncated, and compacts the history so that the
// snapshot does not grow.
func (s *scenario) overwrite() {
	s.t.Helper()
	var revision int64
	for i := range 150 {
		revision = s.put(fmt.Sprint("o", i%20))
	}
	s.c.must("a compaction", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		l := s.c.leader()
		return l != nil &&
			l.carry(ctx, identity{}, &pb.CompactionRequest{Revision: revision, Physical: true}, &pb.CompactionResponse{}) == nil
	})
}

// cutWhileStarting starts a member and cuts its power before the given disk operation. It returns false if the
// member caught up before reaching that operation.
func (s *scenario) cutWhileStarting(b *node, step int) (reached bool) {
	s.t.Helper()
	disk, end := b.disk, b.disk.Ops()+step
	disk.StopAfter(end)
	b.damaged = true // the member may stop on its own
	if err := b.start(context.Background()); err == nil {
		s.c.must("the member to reach the step or catch up", func() bool {
			l, leader := b.process.Load(), s.c.leader()
			return disk.Ops() >= end || l != nil && l.serves() && leader != nil && l.Server.Applied() >= leader.Server.Applied()
		})
	}
	reached = disk.Ops() >= end
	b.powerCut(crashMode(s.c.rng))
	passTime(context.Background(), glance) // wait for everything that polls the stopped process to finish
	b.damaged, b.failure = false, nil
	return reached
}
