package membersvc

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// busy is a Member on which another change is in progress.
type busy struct {
	Member
	proposed chan struct{}
}

func (b busy) ProposeChange(context.Context, *raftpb.ConfChange) ([]membership.Member, error) {
	b.proposed <- struct{}{}
	return nil, replica.ErrConfPending
}

// TestChangeWaits checks that a change that collided with another change is checked again before it is retried.
// The wait ends if the client cancels or the member stops.
func TestChangeWaits(t *testing.T) {
	clk := fakeclock.New(time.Unix(1e9, 0))
	for _, c := range []struct {
		name string
		end  func(client context.CancelFunc, life *lifecycle.Group, reject func())
		want error
	}{
		{"refused", func(_ context.CancelFunc, _ *lifecycle.Group, reject func()) { reject() }, errs.ErrUnhealthy},
		{"client", func(client context.CancelFunc, _ *lifecycle.Group, _ func()) { client() }, context.Canceled},
		{"member", func(_ context.CancelFunc, life *lifecycle.Group, _ func()) { life.Stop() }, errs.ErrStopped},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			other, rejected := busy{proposed: make(chan struct{})}, make(chan struct{})
			m := New(Config{Member: other, Clock: clk, Life: lifecycle.New(clk), Logger: zap.NewNop()})
			check := func() error {
				select {
				case <-rejected:
					return errs.ErrUnhealthy
				default:
					return nil
				}
			}
			got := make(chan error, 1)
			go func() {
				_, err := m.change(ctx, check, raftpb.ConfChangeRemoveNode, 2, nil)
				got <- err
			}()
			<-other.proposed
			c.end(cancel, m.cfg.Life, func() { close(rejected) })
			for {
				select {
				case err := <-got:
					if !errors.Is(err, c.want) {
						t.Errorf("membership change: got error %v, want %v", err, c.want)
					}
					return
				default:
					if c.name == "refused" {
						clk.Advance(changePause)
					}
					runtime.Gosched()
				}
			}
		})
	}
}

// behind is a Member that applies something when it catches up. It cannot propose.
type behind struct {
	Member
	apply func()
}

func (b behind) Linearize(context.Context) error { b.apply(); return nil }

func (behind) ProposeChange(context.Context, *raftpb.ConfChange) ([]membership.Member, error) {
	return nil, errs.ErrProposalDropped
}

// TestSurplusLearnerIsNotProposed checks that a learner over the limit is not proposed, unless the other
// learner has been removed in the meantime.
func TestSurplusLearnerIsNotProposed(t *testing.T) {
	members, first := membership.NewStore(1), membership.Change{Member: membership.Member{ID: 2, IsLearner: true}}
	members.Apply(raftpb.ConfChangeAddLearnerNode, first)
	add := func(want error, meanwhile func()) {
		t.Helper()
		m := New(Config{Member: behind{apply: meanwhile}, Members: members})
		_, err := m.change(
			t.Context(),
			func() error { return nil },
			raftpb.ConfChangeAddLearnerNode,
			3,
			&membership.Change{Member: membership.Member{ID: 3, IsLearner: true}},
		)
		if !errors.Is(err, want) {
			t.Errorf("membership change: got error %v, want %v", err, want)
		}
	}
	add(errs.ErrTooManyLearners, func() {})
	add(errs.ErrProposalDropped, func() { members.Apply(raftpb.ConfChangeRemoveNode, first) })
}
