package sim

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs"
)

// runScenario runs f in virtual time on a three-member cluster that already has some data.
func runScenario(t *testing.T, f func(s *scenario)) {
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, plainSeed, 3, false)
		defer s.end()
		s.write(10)
		f(s)
	})
}

func (b *node) isWithdrawn() bool { return b.process.Load().Server.Health.Withdrawn() }
func (b *node) isFit() bool       { return b.process.Load().Server.Health.Unfit() == "" }

// TestOneDiskStaysFull checks that a member withdraws while its disk is full and recovers afterward. The disk
// stays full whatever the member deletes, as if another program took the freed space.
func TestOneDiskStaysFull(t *testing.T) {
	skipIfShort(t)
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			runScenario(t, func(s *scenario) {
				sick := s.follower()
				if role == "leader" {
					sick = s.c.leader().node
				}
				sick.disk.SetQuota(1)
				s.write(400)
				s.c.must("the full member to withdraw", sick.isWithdrawn)
				sick.disk.SetQuota(0)
				s.equal()
				s.c.must("the member to recover", sick.isFit)
			})
		})
	}
}

// TestAllDisksFull checks that when every disk is full, no member withdraws, the leader stays the same, and
// deletes still succeed.
func TestAllDisksFull(t *testing.T) {
	skipIfShort(t)
	runScenario(t, func(s *scenario) {
		for _, b := range s.c.present() {
			b.disk.SetQuota(1)
		}
		leader := s.c.leader()
		for i := 0; leader.node.isFit(); i++ {
			put := &pb.PutRequest{Key: fmt.Append(nil, "filler", i), Value: make([]byte, 100)}
			_ = leader.carry(context.Background(), identity{}, put, &pb.PutResponse{}) // the last put is rejected
		}
		passTime(context.Background(), 10*time.Second)
		leader = s.c.leader()
		passTime(context.Background(), time.Minute)
		if s.c.leader() != leader {
			s.t.Error("the leadership moved between members that are all full")
		}
		for i, b := range s.c.present() {
			del := &pb.DeleteRangeRequest{Key: fmt.Append(nil, "k", i)}
			err := b.process.Load().carry(context.Background(), identity{}, del, &pb.DeleteRangeResponse{})
			if err != nil || b.isWithdrawn() {
				s.t.Errorf("%s: delete returned %v, withdrawn is %v; want nil and false", b.name, err, b.isWithdrawn())
			}
			b.disk.SetQuota(0)
		}
	})
}

func TestSmallVolumeCatchesUp(t *testing.T) {
	skipIfShort(t)
	runScenario(t, func(s *scenario) {
		small := s.follower()
		s.stop(small)
		s.write(300)
		small.disk.SetQuota(small.disk.UsedBytes() + 2<<20)
		s.revive(small)
		s.equal()
	})
}

// TestLeaderCannotReadOldEntries checks that a follower receives a snapshot if the leader's only copy of the
// entries it needs is in a damaged file.
func TestLeaderCannotReadOldEntries(t *testing.T) {
	skipIfShort(t)
	for name, damage := range map[string]func(vfs.File, int64) error{
		"overwritten": func(f vfs.File, size int64) error {
			_, err := f.WriteAt(make([]byte, 400), size-1000)
			return err
		},
		"truncated": func(f vfs.File, size int64) error { return f.Truncate(size - 700) },
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, func(s *scenario) {
				lagging := s.follower()
				s.stop(lagging)
				s.write(10)
				for _, b := range s.c.present() {
					if b != lagging {
						s.stop(b)
						s.revive(b) // the restart empties the entry cache
					}
				}
				s.write(1)
				for _, b := range s.c.present() {
					if b != lagging {
						s.harm(b, memberDir+"/wal", ".wal", true, damage)
					}
				}
				s.revive(lagging)
				s.equal()
				const line = "cannot read old entries of the raft log; " +
					"the member that needs them gets a snapshot instead"
				if s.c.journal.count(line) == 0 {
					s.t.Error("the leader did not read the damaged entries, so this test checks nothing")
				}
			})
		})
	}
}
