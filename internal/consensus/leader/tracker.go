package leader

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/readindex"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
)

// Config is what a Tracker is built from.
type Config struct {
	ID              base.MemberID
	ElectionTimeout time.Duration
	RequestTimeout  time.Duration // of each question to the leader
	Members         *membership.Store
	Replica         *replica.Replica
	Reads           *readindex.Rounds
	Peers           Peers
	Applied         func() base.Index
	Clock           clock.Clock
	Life            *lifecycle.Group
	Logger          *zap.Logger
}

// Peers are the connections to the other members.
type Peers interface {
	// ActiveSince returns since when messages pass to and from a member without
	// interruption; ok is false while they do not.
	ActiveSince(id base.MemberID) (since time.Time, ok bool)
}

// Tracker is what a member knows of the leader. All methods may be called from any
// goroutine.
type Tracker struct {
	Config

	mu    sync.Mutex
	epoch context.Context // ends when the leader changes
	end   context.CancelFunc
	now   base.MemberID // 0 while no leader is known
	last  base.MemberID // the last that was known
	since time.Time     // when this member began to lead; zero while it does not
}

// New returns a Tracker that knows of no leader yet.
func New(cfg Config) *Tracker {
	t := &Tracker{Config: cfg}
	t.epoch, t.end = context.WithCancel(context.Background())
	return t
}

// Known reports whether a leader is known.
func (t *Tracker) Known() bool { return t.Replica.State().Leader != 0 }

// Term returns the term that this member leads, 0 when it does not. It may have been
// deposed without knowing.
func (t *Tracker) Term() base.Term {
	if st := t.Replica.State(); st.IsLeader {
		return st.Term
	}
	return 0
}

// Since returns when this member began to lead, the zero time while it does not.
func (t *Tracker) Since() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since
}

// Changed returns a channel that is closed when the leader changes.
func (t *Tracker) Changed() <-chan struct{} { return t.currentEpoch().Done() }

func (t *Tracker) currentEpoch() context.Context {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.epoch
}

// StateChanged follows elections. It reports whether a leader appeared: the first one
// too, and one that comes back, as etcd counts them. It is called with the raft lock
// held and does not block.
func (t *Tracker) StateChanged(st replica.State) (appeared bool) {
	appeared, before := t.note(st)
	if before != 0 {
		t.Logger.Warn("another member leads now", zap.String("leader", t.Members.Describe(st.Leader)),
			zap.String("before", t.Members.Describe(before)), zap.Uint64("term", uint64(st.Term)))
		t.Reads.Fail(errs.ErrLeaderChanged)
	}
	if st.Leader != 0 {
		t.Reads.AskAgain() // the one that was asked before may not have been there
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end()
	t.epoch, t.end = context.WithCancel(context.Background())
	return appeared
}

// note records who leads. before is the last leader when that was another member.
func (t *Tracker) note(st replica.State) (appeared bool, before base.MemberID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !st.IsLeader:
		t.since = time.Time{}
	case t.since.IsZero():
		t.since = t.Clock.Now()
	}
	appeared = st.Leader != 0 && st.Leader != t.now
	t.now = st.Leader
	if st.Leader != 0 {
		if t.last != st.Leader {
			before = t.last
		}
		t.last = st.Leader
	}
	return appeared, before
}

// maxProofAge limits the age of a proof of leadership when the election timeout is longer than the
// default, because the next leader may run with the default.
const maxProofAge = time.Second

// Confirm returns once a quorum is known to have followed this member at some time t0 that is at
// most one election timeout before the call. A process that was paused finds its last proof too
// old and asks again. Confirm does not wait for entries to be applied. It returns
// ErrNotPrimaryLessor if this member does not lead.
//
// That is enough to renew leases, however the next leader comes about. A renewal that was requested
// before the call promises no more than
//
//	t0 + election timeout + TTL
//
// The next leader is elected after t0, and gives every lease from then on
//
//	election timeout + TTL            (lease.Lessor.Promote)
//
// A lease with a checkpoint could get less, so a renewal clears the checkpoint before it returns.
func (t *Tracker) Confirm(ctx context.Context) error {
	oldest := t.oldestProof()
	for {
		changed := t.Changed()
		term := t.Term()
		if term == 0 {
			return errs.ErrNotPrimaryLessor
		}
		if t.confirmedSince(term, oldest) {
			return nil
		}
		proved := t.Reads.Proved()
		select {
		case <-t.Reads.Join().Done():
		case <-proved:
		case <-changed:
		case <-ctx.Done():
			return lifecycle.WaitError(ctx)
		case <-t.Life.Done():
			return errs.ErrStopped
		}
	}
}

// Confirmed is Confirm without waiting, for the leader of a term.
func (t *Tracker) Confirmed(term base.Term) bool { return t.confirmedSince(term, t.oldestProof()) }

func (t *Tracker) oldestProof() time.Time {
	return t.Clock.Now().Add(-min(t.ElectionTimeout, maxProofAge))
}

func (t *Tracker) confirmedSince(term base.Term, oldest time.Time) bool {
	return t.onlyVoter() || t.Reads.Confirmed(term, oldest)
}

// onlyVoter reports whether this member leads and no other member can.
func (t *Tracker) onlyVoter() bool { return t.Replica.Alone() != replica.NotAlone }

// Verify returns once this member has applied everything that the cluster had committed at the time
// of the call, and still leads. Confirm is not enough to report that something does not exist,
// because a newer leader may have created it since the last proof. Verify returns the errors of
// Confirm and CatchUp.
func (t *Tracker) Verify(ctx context.Context) error {
	changed := t.Changed()
	term := t.Term()
	if term == 0 {
		return errs.ErrNotPrimaryLessor
	}
	onlyVoter := t.onlyVoter()
	if err := t.CatchUp(ctx); err != nil || onlyVoter {
		return err
	}
	r := t.Reads.Join()
	select {
	case <-r.Done():
		if r.Err() == nil && r.Term() == term {
			return nil
		}
	case <-changed:
	case <-ctx.Done():
		return lifecycle.WaitError(ctx)
	case <-t.Life.Done():
		return errs.ErrStopped
	}
	return errs.ErrNotPrimaryLessor
}

// Verified reports whether Verify would succeed without waiting.
func (t *Tracker) Verified() bool { return t.onlyVoter() && t.Applied() >= t.Replica.Committed() }

// applyWait is how long CatchUp waits.
const applyWait = time.Second

// CatchUp waits until what is committed now is applied here. ErrTimeoutWaitAppliedIndex
// when that takes longer than a second.
func (t *Tracker) CatchUp(ctx context.Context) error {
	committed := t.Replica.Committed()
	if t.Applied() >= committed {
		return nil
	}
	r := t.Reads.Until(committed)
	timeout := t.Life.Timer(applyWait)
	defer t.Life.Release(timeout)
	select {
	case <-r.Done():
		return r.Err()
	case <-timeout.C():
		return errs.ErrTimeoutWaitAppliedIndex
	case <-ctx.Done():
		return lifecycle.WaitError(ctx)
	case <-t.Life.Done():
		return errs.ErrStopped
	}
}

// TimeoutError says why a wait for consensus that began at start may have taken too
// long: a member that became leader soon after it may have lost the proposal, or the
// others were not connected.
func (t *Tracker) TimeoutError(start time.Time) error {
	since := t.Since()
	if !since.IsZero() && start.After(since.Add(-2*t.ElectionTimeout)) && start.Before(since) {
		return errs.ErrTimeoutDueToLeaderFail
	}
	switch st := t.Replica.State(); {
	case st.Leader == 0:
	case st.IsLeader:
		if vs := t.Members.Voters(); t.Connected(vs, start) < membership.Quorum(len(vs)) {
			return errs.ErrTimeoutDueToConnectionLost
		}
	case !t.ConnectedSince(st.Leader, start):
		return errs.ErrTimeoutDueToConnectionLost
	}
	return errs.ErrTimeout
}

// ConnectedSince reports whether messages passed to and from a member all the time
// since then; to this one they always do.
func (t *Tracker) ConnectedSince(id base.MemberID, then time.Time) bool {
	if id == t.ID {
		return true
	}
	since, ok := t.Peers.ActiveSince(id)
	return ok && !since.After(then)
}

// Connected counts those of ms that were connected since then.
func (t *Tracker) Connected(ms []membership.Member, then time.Time) (n int) {
	for _, m := range ms {
		if t.ConnectedSince(m.ID, then) {
			n++
		}
	}
	return n
}
