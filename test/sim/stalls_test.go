package sim

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs/memfs"
)

// The goroutine that reads a peer's stream also steps raft, applies entries, serves reads and writes to other peers.
// These tests check that a disk or a socket that holds up such work does not hold up the cluster.

// TestStuckReader stalls the data disk under the goroutine that reads a peer's stream. One member is down, so every
// write and every linearizable read needs the stalled member to keep reading that stream.
func TestStuckReader(t *testing.T) {
	for _, work := range []struct{ name, function string }{
		{"apply", inApply},
		{"read", inRead},
	} {
		for _, role := range []string{"leader", "follower"} {
			t.Run(work.name+" at the "+role, func(t *testing.T) {
				runScenario(t, func(s *scenario) {
					stalled, healthy := s.follower(), s.c.leader().node
					s.c.present()[3-stalled.place-healthy.place].powerCut(memfs.CrashLose)
					if role == "leader" {
						stalled, healthy = healthy, stalled
					}
					s.write(1)
					release := s.trap(stalled, healthy, inReader, work.function)
					defer release()
					s.checkUndisturbed(3*time.Second, healthy)
					release()
					must(s.t, s.readAt(stalled))
				})
			})
		}
	}
}

// TestStuckLogGoroutine stalls the data disk under the leader's log goroutine, which applies an entry if its own sync
// is the last to finish. One member is down, so every write needs the leader to keep writing its raft log.
func TestStuckLogGoroutine(t *testing.T) {
	runScenario(t, func(s *scenario) {
		healthy, leader := s.follower(), s.c.leader().node
		s.c.present()[3-leader.place-healthy.place].powerCut(memfs.CrashLose)
		s.write(1)
		leader.drive.setSlow(20 * time.Millisecond)
		release := s.trap(leader, healthy, inLogLoop, inApply)
		defer release()
		s.checkUndisturbed(3*time.Second, healthy)
		release()
		must(s.t, s.readAt(leader))
	})
}

// trap sends requests until the given goroutine of member b uses the data disk from within the given function.
// That call then blocks until release is called. The writes go to the other member.
func (s *scenario) trap(b, other *node, goroutine, function string) (release func()) {
	var stall gate
	var caught atomic.Bool
	stall.shut()
	trap := func(stack string) {
		if strings.Contains(stack, goroutine) && strings.Contains(stack, function) && !caught.Swap(true) {
			stall.pass(context.Background())
		}
	}
	b.drive.trap.Store(&trap)
	s.c.must(goroutine+" of "+b.name+" to use the disk in "+function, func() bool {
		// Either request may time out once the goroutine is caught.
		_ = s.writeAt(other)
		if !caught.Load() {
			_ = s.readAt(b)
		}
		return caught.Load()
	})
	return stall.open
}

// TestFullSockets checks that the other members keep serving while a follower does not read from its sockets. That
// lasts long enough for the blocked writes to time out.
func TestFullSockets(t *testing.T) {
	runScenario(t, func(s *scenario) {
		deaf, leader := s.follower(), s.c.leader().node
		w := s.c.net.usual
		w.buffer, w.unread = 64, true
		s.c.net.change(w, s.c.to(deaf)...)
		s.checkUndisturbed(7*time.Second, leader, s.c.present()[3-deaf.place-leader.place])
		if s.c.net.shortWrites.Load() == 0 {
			s.t.Error("no direct write found its socket full, so this test checks nothing")
		}
		s.c.net.heal()
		s.equal()
	})
}

// TestPartialWrites checks that streams stay intact when their sockets accept only a part of each message.
func TestPartialWrites(t *testing.T) {
	runScenario(t, func(s *scenario) {
		const lost = "lost TCP streaming connection with remote peer"
		before := s.c.journal.count(lost)
		w := s.c.net.usual
		w.buffer = 16
		for _, b := range s.c.present() {
			s.c.net.change(w, s.c.from(b)...)
		}
		s.checkUndisturbed(2*time.Second, s.c.present()...)
		if s.c.net.shortWrites.Load() == 0 {
			s.t.Error("no direct write was partial, so this test checks nothing")
		}
		if n := s.c.journal.count(lost) - before; n > 0 {
			s.t.Errorf("%d streams were lost, want none", n)
		}
	})
}

// checkUndisturbed checks that the given members serve every write and linearizable read promptly for the given time,
// and that there is no election meanwhile.
func (s *scenario) checkUndisturbed(length time.Duration, members ...*node) {
	s.t.Helper()
	term := s.c.journal.newestTerm()
	for end := s.c.now() + int64(length); s.c.now() < end; {
		for _, b := range members {
			must(s.t, s.writeAt(b))
			must(s.t, s.readAt(b))
		}
		passTime(context.Background(), 100*time.Millisecond)
	}
	if got := s.c.journal.newestTerm(); got != term {
		s.t.Errorf("the newest leader has term %d, want term %d without an election", got, term)
	}
}

// writeAt writes a key through the given member. It fails unless the member responds promptly.
func (s *scenario) writeAt(b *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), promptTime)
	defer cancel()
	put := &pb.PutRequest{Key: []byte("prompt"), Value: make([]byte, 300)}
	if err := b.process.Load().carry(ctx, identity{}, put, &pb.PutResponse{}); err != nil {
		return fmt.Errorf("a write at %s: %w", b.name, err)
	}
	return nil
}

// readAt is like writeAt, but reads the scenario's oldest key linearizably.
func (s *scenario) readAt(b *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), promptTime)
	defer cancel()
	get := &pb.RangeRequest{Key: []byte("k0")}
	if err := b.process.Load().carry(ctx, identity{}, get, &pb.RangeResponse{}); err != nil {
		return fmt.Errorf("a linearizable read at %s: %w", b.name, err)
	}
	return nil
}
