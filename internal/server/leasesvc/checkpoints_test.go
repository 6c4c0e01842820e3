package leasesvc

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
)

// withGate enables lease checkpoints in a cluster that consists of members 1 to 3.
func withGate(c *Config) {
	c.Checkpoints = true
	for id := range base.MemberID(3) {
		c.Machine.Members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id + 1}})
	}
}

// withCheckpoints gives all leases a checkpoint of 5 seconds, as an earlier leader might have.
func withCheckpoints(c *Config) {
	for _, in := range c.Machine.Leases.All() {
		c.Machine.Leases.Checkpoint(in.ID, 5)
	}
}

// commitCheckpoints checks that the next proposal sets n checkpoints to the given remaining TTL and is tied to the
// given term, and then applies the proposal.
func (f *fake) commitCheckpoints(t *testing.T, term base.Term, n int, remaining int64) {
	t.Helper()
	synctest.Wait()
	if len(f.proposals) != 1 {
		t.Fatalf("got %d proposals, want one with %d checkpoints of %d s", len(f.proposals), n, remaining)
	}
	p := <-f.proposals
	checkpoints := p.request.(*pb.LeaseCheckpointRequest).Checkpoints
	if p.term != term || len(checkpoints) != n || checkpoints[0].Remaining_TTL != remaining {
		t.Fatalf("proposed %d checkpoints of %d s for term %d, want %d of %d s for term %d",
			len(checkpoints), checkpoints[0].Remaining_TTL, p.term, n, remaining, term)
	}
	res := &state.Result{}
	for _, c := range checkpoints {
		f.cfg.Machine.Leases.Checkpoint(base.LeaseID(c.ID), c.Remaining_TTL)
		res.Checkpoints = append(res.Checkpoints, lease.Info{ID: base.LeaseID(c.ID), Remaining: c.Remaining_TTL})
	}
	f.Applied(res)
	p.result <- nil
	synctest.Wait()
}

func (f *fake) wantNoProposal(t *testing.T, when string) {
	t.Helper()
	synctest.Wait()
	if len(f.proposals) > 0 {
		t.Fatalf("proposed %v %s, want nothing", (<-f.proposals).request, when)
	}
}

// TestCheckpointsNeedGateAndKeelson checks when a new leader acts on checkpoints and writes new ones.
// In all other cases it must give the full TTL and clear the checkpoints that it finds.
func TestCheckpointsNeedGateAndKeelson(t *testing.T) {
	for _, c := range []struct {
		name       string
		gate, etcd bool
	}{{"default", false, false}, {"gate", true, false}, {"gate and an etcd member", true, true}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t, 0, withGate, func(cfg *Config) { cfg.Checkpoints = c.gate })
				defer f.cfg.Life.Stop()
				if c.etcd {
					f.etcd = 2
				}
				f.grant(t, 1, 1000)
				f.cfg.Machine.Leases.Checkpoint(1, 600)
				f.term++
				f.FirstOfTerm(f.term)
				used := c.gate && !c.etcd
				want := 1001 * time.Second
				if used {
					want = 601 * time.Second
				}
				if got, err := f.lessor.Remaining(1); err != nil || got != want {
					t.Errorf("remaining time after the election = %v, %v; want %v", got, err, want)
				}
				f.cfg.Life.Go("leases", f.Run)
				if !used {
					f.commitCheckpoints(t, f.term, 1, 0)
				}
				f.advance(lease.CheckpointInterval)
				if used {
					f.commitCheckpoints(t, f.term, 1, 301)
					f.etcd = 3 // as if it had just been added
					f.advance(expiryInterval)
					f.commitCheckpoints(t, f.term, 1, 0)
				}
				f.wantNoProposal(t, "in the end")
			})
		})
	}
}

// TestRenewalsClearCheckpointsTogether checks that renewals respond only after their checkpoints are
// cleared in the leader's term, and that one entry clears the checkpoints of several renewals.
func TestRenewalsClearCheckpointsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 2 * checkpointsAtOnce
		f := newFake(t, n, withCheckpoints)
		defer f.cfg.Life.Stop()
		if _, ok, _ := f.RenewNow(nil, 1); ok {
			t.Fatal("RenewNow responded for a lease with a checkpoint, want it to wait")
		}
		r := f.renew(t.Context(), firstIDs(n)...)
		(<-f.proposals).result <- errs.ErrProposalDropped
		r.want(t, "after a dropped proposal")
		f.advance(forwardPause)
		f.commitCheckpoints(t, f.term, checkpointsAtOnce, 0)
		f.commitCheckpoints(t, f.term, checkpointsAtOnce, 0)
		r.want(t, "after two entries", slices.Repeat([]int64{100}, n)...)
	})
}

// TestClearFollowsCheckpoint checks that a checkpoint that is on its way into the log gets there before
// the entry that clears it.
func TestClearFollowsCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, 0, withGate)
		defer f.cfg.Life.Stop()
		f.grant(t, 1, 1000)
		f.cfg.Life.Go("leases", f.Run)
		f.advance(lease.CheckpointInterval)
		r := f.renew(t.Context(), 1)
		f.commitCheckpoints(t, f.term, 1, 700)
		r.want(t, "before the checkpoint is cleared")
		f.commitCheckpoints(t, f.term, 1, 0)
		r.want(t, "after the checkpoint is cleared", 1000)
	})
}

// TestClearInherited checks that a follower clears the checkpoints that it finds at startup, unless its
// gate is on.
func TestClearInherited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ready := make(chan struct{})
		withReady := func(c *Config) { c.Ready = ready }
		f := newFollower(t, &remote{}, 3, withCheckpoints, withReady)
		defer f.cfg.Life.Stop()
		gated := newFollower(t, &remote{}, 3, withCheckpoints, withReady, withGate)
		defer gated.cfg.Life.Stop()
		f.cfg.Life.Go("clear", f.ClearInherited)
		gated.cfg.Life.Go("clear", gated.ClearInherited)
		f.wantNoProposal(t, "before the log is applied")
		close(ready)
		(<-f.proposals).result <- errs.ErrTimeout
		f.advance(expiryInterval)
		f.commitCheckpoints(t, 0, 3, 0)
		gated.wantNoProposal(t, "with the gate on")
	})
}
