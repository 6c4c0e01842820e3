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

// Config holds a Tracker's settings and dependencies.
type Config struct {
	ID              base.MemberID
	ElectionTimeout time.Duration
	RequestTimeout  time.Duration // limits each request to the leader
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
	// ActiveSince returns the time since which messages have flowed to and from a member without
	// interruption. ok is false if they are not flowing now.
	ActiveSince(id base.MemberID) (since time.Time, ok bool)
}

// Tracker holds a member's view of the leadership. It is safe for concurrent use.
type Tracker struct {
	cfg Config

	mu    sync.Mutex
	epoch context.Context // ends when the leader changes
	end   context.CancelFunc
	now   base.MemberID // 0 while no leader is known
	last  base.MemberID // the most recent known leader
	since time.Time     // when this member became the leader; zero if it is not the leader

	changes []time.Time // when the leadership last moved to another member, oldest first
}

// New returns a Tracker that knows of no leader yet.
func New(cfg Config) *Tracker {
	t := &Tracker{cfg: cfg}
	t.epoch, t.end = context.WithCancel(context.Background())
	return t
}

// Known reports whether a leader is known.
func (t *Tracker) Known() bool { return t.cfg.Replica.State().Leader != 0 }

// RaftTerm returns the current raft term, whichever member leads in it.
func (t *Tracker) RaftTerm() base.Term { return t.cfg.Replica.State().Term }

// Term returns the term in which this member is the leader, or 0 if it is not the leader. The member
// may have been deposed without knowing it; see Confirm.
func (t *Tracker) Term() base.Term {
	if st := t.cfg.Replica.State(); st.IsLeader {
		return st.Term
	}
	return 0
}

// Since returns when this member became the leader, or the zero time if it is not the leader.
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

// StateChanged records the result of an election and reports whether a leader appeared. As in etcd's
// leader change metric, this includes the first leader, and the same leader again after a period with none.
// StateChanged is called with the raft lock held and does not block.
func (t *Tracker) StateChanged(st replica.State) (appeared bool) {
	appeared, before := t.note(st)
	if before != 0 {
		t.cfg.Logger.Warn("another member leads now", zap.String("leader", t.cfg.Members.Describe(st.Leader)),
			zap.String("before", t.cfg.Members.Describe(before)), zap.Uint64("term", uint64(st.Term)))
		t.cfg.Reads.Fail(errs.ErrLeaderChanged)
	}
	if st.Leader != 0 {
		t.cfg.Reads.AskAgain() // the earlier request may have gone to a leader that was unreachable
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end()
	t.epoch, t.end = context.WithCancel(context.Background())
	return appeared
}

// note records the current leader. If the leadership moved to a different member, the second result is the
// previous leader.
func (t *Tracker) note(st replica.State) (appeared bool, before base.MemberID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !st.IsLeader:
		t.since = time.Time{}
	case t.since.IsZero():
		t.since = t.cfg.Clock.Now()
	}
	appeared = st.Leader != 0 && st.Leader != t.now
	t.now = st.Leader
	if st.Leader != 0 {
		if t.last != st.Leader {
			before = t.last
		}
		t.last = st.Leader
	}
	if before != 0 {
		t.changes = append(t.changes[max(len(t.changes)+1-maxChanges, 0):], t.cfg.Clock.Now())
	}
	return appeared, before
}

// RecentChanges covers changesPeriod, and counts no further than maxChanges.
const (
	changesPeriod = 10 * time.Minute
	maxChanges    = 100
)

// RecentChanges returns how often the leadership has moved to another member in the last ten minutes.
func (t *Tracker) RecentChanges() (n int) {
	now := t.cfg.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, at := range t.changes {
		if now.Sub(at) < changesPeriod {
			n++
		}
	}
	return n
}

// maxProofAge limits the age of a proof of leadership when the election timeout is longer than the
// default, because the next leader may run with the default.
const maxProofAge = time.Second

// Confirm returns once a quorum is known to have followed this member at some time t0 that is at
// most one election timeout before the call. If the process was paused, its last proof of leadership is
// too old, so it asks the quorum again. Confirm does not wait for entries to be applied. It returns
// ErrNotPrimaryLessor if this member is not the leader.
//
// This guarantee is enough to renew leases, no matter how the next leader is chosen. A renewal that was
// requested before the call promises that the lease lasts at most until
//
//	t0 + election timeout + TTL
//
// The next leader is elected after t0, and from the time of its election gives every lease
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
		proved := t.cfg.Reads.Proved()
		select {
		case <-t.cfg.Reads.Join().Done():
		case <-proved:
		case <-changed:
		case <-ctx.Done():
			return lifecycle.WaitError(ctx)
		case <-t.cfg.Life.Done():
			return errs.ErrStopped
		}
	}
}

// Confirmed reports whether Confirm would succeed without waiting, assuming that this member is the leader in
// the given term.
func (t *Tracker) Confirmed(term base.Term) bool { return t.confirmedSince(term, t.oldestProof()) }

func (t *Tracker) oldestProof() time.Time {
	return t.cfg.Clock.Now().Add(-min(t.cfg.ElectionTimeout, maxProofAge))
}

func (t *Tracker) confirmedSince(term base.Term, oldest time.Time) bool {
	return t.onlyVoter() || t.cfg.Reads.Confirmed(term, oldest)
}

// onlyVoter reports whether this member is the leader and no other member can become the leader.
func (t *Tracker) onlyVoter() bool { return t.cfg.Replica.Alone() != replica.NotAlone }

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
	r := t.cfg.Reads.Join()
	select {
	case <-r.Done():
		if r.Err() == nil && r.Term() == term {
			return nil
		}
	case <-changed:
	case <-ctx.Done():
		return lifecycle.WaitError(ctx)
	case <-t.cfg.Life.Done():
		return errs.ErrStopped
	}
	return errs.ErrNotPrimaryLessor
}

// Verified reports whether Verify would succeed without waiting.
func (t *Tracker) Verified() bool {
	return t.onlyVoter() && t.cfg.Applied() >= t.cfg.Replica.Committed()
}

// applyWait is how long CatchUp waits.
const applyWait = time.Second

// CatchUp waits until this member has applied everything that it currently knows to be committed. It
// returns ErrTimeoutWaitAppliedIndex if that takes longer than a second.
func (t *Tracker) CatchUp(ctx context.Context) error {
	committed := t.cfg.Replica.Committed()
	if t.cfg.Applied() >= committed {
		return nil
	}
	r := t.cfg.Reads.Until(committed)
	timeout := t.cfg.Life.Timer(applyWait)
	defer t.cfg.Life.Release(timeout)
	select {
	case <-r.Done():
		return r.Err()
	case <-timeout.C():
		return errs.ErrTimeoutWaitAppliedIndex
	case <-ctx.Done():
		return lifecycle.WaitError(ctx)
	case <-t.cfg.Life.Done():
		return errs.ErrStopped
	}
}

// TimeoutError returns the error for a proposal that was made at the given start time and has timed out.
// The error names the likely cause, if one is known: an election shortly after the proposal may have
// dropped it, or the other members were not connected.
func (t *Tracker) TimeoutError(start time.Time) error {
	since := t.Since()
	if !since.IsZero() && start.After(since.Add(-2*t.cfg.ElectionTimeout)) && start.Before(since) {
		return errs.ErrTimeoutDueToLeaderFail
	}
	switch st := t.cfg.Replica.State(); {
	case st.Leader == 0:
	case st.IsLeader:
		if vs := t.cfg.Members.Voters(); t.Connected(vs, start) < membership.Quorum(len(vs)) {
			return errs.ErrTimeoutDueToConnectionLost
		}
	case !t.ConnectedSince(st.Leader, start):
		return errs.ErrTimeoutDueToConnectionLost
	}
	return errs.ErrTimeout
}

// ConnectedSince reports whether a member has been connected without interruption since the given time.
// The local member always counts as connected.
func (t *Tracker) ConnectedSince(id base.MemberID, then time.Time) bool {
	if id == t.cfg.ID {
		return true
	}
	since, ok := t.cfg.Peers.ActiveSince(id)
	return ok && !since.After(then)
}

// Connected counts the members in ms that have been connected since the given time.
func (t *Tracker) Connected(ms []membership.Member, then time.Time) (n int) {
	for _, m := range ms {
		if t.ConnectedSince(m.ID, then) {
			n++
		}
	}
	return n
}
