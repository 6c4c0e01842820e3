package leasesvc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// fake is the member that a Manager belongs to. It is the leader in the term given by its term field, and can prove
// its leadership unless the unproven field is set.
type fake struct {
	*Manager
	clock      *fakeclock.Clock
	term       base.Term
	unproven   error
	proposals  chan proposal
	behind     func() // applies the outstanding entries; Verify and Verified see them as applied
	unverified error  // the result of Verify
	url        string // the leader's URL; empty while this member leads
	changed    chan struct{}
	etcd       base.MemberID // the member that runs etcd, if any
}

// proposal is a proposal that blocks until its outcome is sent on the result channel.
type proposal struct {
	term    base.Term // 0 if the proposal is not tied to a term
	request proto.Message
	result  chan error
}

func (f *fake) Term() base.Term               { return f.term }
func (f *fake) Changed() <-chan struct{}      { return f.changed }
func (f *fake) Confirm(context.Context) error { return f.unproven }
func (f *fake) Confirmed(base.Term) bool      { return f.unproven == nil }
func (f *fake) CatchUp(context.Context) error { return nil }
func (f *fake) LeaseGranted(int64)            {}
func (f *fake) LeaseRevoked()                 {}
func (f *fake) LeaseRenewed()                 {}
func (f *fake) LeaseExpired()                 {}

func (f *fake) Verify(context.Context) error {
	if f.behind != nil {
		f.behind()
	}
	return f.unverified
}

func (f *fake) Verified() bool { return f.Verify(context.Background()) == nil }

type askFunc = func(ctx context.Context, url string) (final bool, err error)

func (f *fake) Ask(ctx context.Context, pause time.Duration, ask askFunc) error {
	for {
		if final, err := ask(ctx, f.url); final {
			return err
		}
		if !f.cfg.Life.Sleep(ctx, pause) {
			return errs.ErrCanceled
		}
	}
}

// advance moves the clock and lets all goroutines react.
func (f *fake) advance(d time.Duration) {
	synctest.Wait()
	f.clock.Advance(d)
	synctest.Wait()
}

// renewal is a call of LeaseRenewAll in the background.
type renewal struct {
	mu   sync.Mutex
	ttls []int64
	err  error
}

func (f *fake) renew(ctx context.Context, ids ...base.LeaseID) *renewal {
	r := &renewal{}
	go func() {
		err := f.LeaseRenewAll(ctx, ids, func(_ base.LeaseID, ttl int64) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.ttls = append(r.ttls, ttl)
		})
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = err
	}()
	synctest.Wait()
	return r
}

// want checks the responses so far.
func (r *renewal) want(t *testing.T, when string, ttls ...int64) {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil || !slices.Equal(r.ttls, ttls) {
		t.Fatalf("responses %s = %v, %v; want %v", when, r.ttls, r.err, ttls)
	}
}

// firstIDs returns the IDs 1 to n.
func firstIDs(n int) []base.LeaseID {
	ids := make([]base.LeaseID, n)
	for i := range ids {
		ids[i] = base.LeaseID(i + 1)
	}
	return ids
}

func (f *fake) grant(t *testing.T, id base.LeaseID, ttl int64) {
	t.Helper()
	in, err := f.cfg.Machine.Leases.Grant(id, ttl)
	if err != nil {
		t.Fatal(err)
	}
	f.Applied(&state.Result{Granted: in})
}

func (f *fake) revoke(t *testing.T, id base.LeaseID) {
	t.Helper()
	if err := f.cfg.Machine.Leases.Revoke(id); err != nil {
		t.Fatal(err)
	}
	f.Applied(&state.Result{Revoked: id})
}

func (f *fake) Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error) {
	return f.ProposeAsLeader(ctx, 0, kind, m)
}

func (f *fake) ProposeAsLeader(
	ctx context.Context,
	term base.Term,
	_ wire.Kind,
	m proto.Message,
) (*state.Result, error) {
	p := proposal{term, m, make(chan error, 1)}
	f.proposals <- p
	select {
	case err := <-p.result:
		return &state.Result{}, err
	case <-ctx.Done():
		return nil, lifecycle.WaitError(ctx)
	}
}

// newFake returns a member that leads in term 3 and has n leases of 100 seconds, with the
// IDs 1 to n.
func newFake(t *testing.T, n int, options ...func(*Config)) *fake {
	f := &fake{clock: fakeclock.New(time.Unix(1e9, 0)), term: 3, proposals: make(chan proposal, 1000)}
	f.changed = make(chan struct{})
	m := &state.Machine{Leases: lease.NewStore(1), Members: membership.NewStore(1), Auth: auth.NewStore()}
	for id := range n {
		if _, err := m.Leases.Grant(base.LeaseID(id+1), 100); err != nil {
			t.Fatal(err)
		}
	}
	cfg := Config{
		Machine: m, ElectionTimeout: time.Second, RequestTimeout: 7 * time.Second,
		Leader: f, Member: f, Callers: &caller.Resolver{Store: m.Auth, Tokens: auth.Nobody{}},
		Clock: f.clock, Life: lifecycle.New(f.clock), Logger: zap.NewNop(), Metrics: f,
		IsKeelson: func(id base.MemberID) bool { return id != f.etcd },
	}
	for _, option := range options {
		option(&cfg)
	}
	f.Manager = New(cfg)
	if !f.FirstOfTerm(f.term) {
		t.Fatal("the lessor was not started")
	}
	return f
}

// TestRevocations checks that expired leases are revoked 16 at a time, that the proposals are tied to the leader's
// term, and that failed revocations are retried.
func TestRevocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 20
		f := newFake(t, n)
		f.cfg.Life.Go("leases", f.Run)
		defer f.cfg.Life.Stop()
		synctest.Wait()
		f.clock.Advance(100 * time.Second) // the extra election timeout has not passed yet
		synctest.Wait()
		if len(f.proposals) > 0 {
			t.Fatalf("proposed %v before any lease expired, want nothing", (<-f.proposals).request)
		}
		failed := map[int64]bool{}
		f.clock.Advance(time.Second)
		for len(failed) < n {
			synctest.Wait()
			if got, want := len(f.proposals), min(revokesAtOnce, n-len(failed)); got != want {
				t.Fatalf("%d revocations at once, want %d", got, want)
			}
			for range len(f.proposals) {
				p := <-f.proposals
				if p.term != 3 {
					t.Fatalf("term of the revocation = %d, want 3", p.term)
				}
				failed[p.request.(*pb.LeaseRevokeRequest).ID] = true
				p.result <- errs.ErrTimeout
			}
		}
		synctest.Wait()
		f.clock.Advance(lease.RevokeRetry)
		synctest.Wait()
		if len(f.proposals) != revokesAtOnce {
			t.Fatalf("%d revocations were retried, want %d", len(f.proposals), revokesAtOnce)
		}
	})
}

// TestRevocationSparesNewLease checks that a revocation that had to wait for its turn does not hit a
// lease that was granted with the same ID meanwhile.
func TestRevocationSparesNewLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, revokesAtOnce)
		defer f.cfg.Life.Stop()
		const last = 99
		f.grant(t, last, 102)
		f.cfg.Life.Go("leases", f.Run)
		f.advance(time.Hour)
		f.revoke(t, last)
		f.grant(t, last, 100)
		(<-f.proposals).result <- nil
		synctest.Wait()
		for len(f.proposals) > 0 {
			if (<-f.proposals).request.(*pb.LeaseRevokeRequest).ID == last {
				t.Fatal("the new lease was revoked, want it to keep its TTL")
			}
		}
	})
}

// TestGrantedMeanwhile checks that a lease whose grant is applied during its renewal is not reported as
// unknown. Another member may already have acknowledged the grant.
func TestGrantedMeanwhile(t *testing.T) {
	f := newFake(t, 0)
	defer f.cfg.Life.Stop()
	if _, ok, err := f.RenewNow(nil, 1); !ok || !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Errorf("RenewNow of an unknown lease = %v, %v; want true, ErrLeaseNotFound", ok, err)
	}
	f.behind = func() {
		in, err := f.cfg.Machine.Leases.Grant(1, 100)
		if err != nil {
			t.Fatal(err)
		}
		f.Applied(&state.Result{Granted: in})
	}
	if ttl, ok, err := f.RenewNow(nil, 1); ok && (ttl != 100 || err != nil) {
		t.Errorf("RenewNow of a lease granted meanwhile = %d, %v; want 100, nil", ttl, err)
	}
}

// deposed is a leader whose term ends right after it is first queried.
type deposed struct {
	*fake
	looks int
}

func (d *deposed) Term() base.Term {
	d.looks++
	if d.looks > 1 {
		return 0
	}
	return d.term
}

// TestFirstOfTerm checks that the lessor starts only once per term, because a restart would extend the leases. It
// also checks that the lessor does not stay active if the term ends while it is starting.
func TestFirstOfTerm(t *testing.T) {
	f := newFake(t, 1)
	defer f.cfg.Life.Stop()
	if f.FirstOfTerm(3) || f.FirstOfTerm(2) || f.FirstOfTerm(4) {
		t.Error("FirstOfTerm = true for a repeated term or one that this member does not lead, want false")
	}
	f.term = 4
	f.cfg.Leader = &deposed{fake: f}
	f.FirstOfTerm(4)
	if _, err := f.lessor.Renew(1); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Errorf("Renew on a deposed leader: got error %v, want %v", err, errs.ErrNotPrimaryLessor)
	}
}

// TestLessorOfEarlierTerm checks that a member that was elected again does not renew leases before it
// has applied the entries of the leaders in between.
func TestLessorOfEarlierTerm(t *testing.T) {
	f := newFake(t, 1)
	defer f.cfg.Life.Stop()
	f.term += 2
	if _, ok, _ := f.RenewNow(nil, 1); ok {
		t.Error("RenewNow responded, want it to wait")
	}
	if _, err := f.RenewLeaseHere(t.Context(), 1); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Errorf("RenewLeaseHere = %v, want ErrNotPrimaryLessor", err)
	}
}

// TestExpiredIsNotRenewed checks that the response for an expired lease waits for its revocation, and
// that the leases behind it are kept alive meanwhile.
func TestExpiredIsNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, 1)
		defer f.cfg.Life.Stop()
		f.clock.Advance(time.Hour)
		f.grant(t, 2, 50)
		f.grant(t, 3, 2)
		if _, ok, _ := f.RenewNow(nil, 1); ok {
			t.Error("RenewNow responded for an expired lease, want it to wait")
		}
		ttls, err := f.RenewLeasesHere(t.Context(), []base.LeaseID{1, 2, 4})
		want := []int64{peerapi.RenewalPending, 50, peerapi.RenewalNotFound}
		if err != nil || !slices.Equal(ttls, want) {
			t.Errorf("RenewLeasesHere = %v, %v; want %v", ttls, err, want)
		}
		single := make(chan error, 1)
		go func() {
			_, err := f.RenewLeaseHere(t.Context(), 1)
			single <- err
		}()
		r := f.renew(t.Context(), 2, 1, 3)
		for range 5 {
			f.advance(time.Second)
		}
		r.want(t, "before the revocation", 50)
		if len(single) > 0 {
			t.Fatalf("RenewLeaseHere = %v before the revocation, want it to wait", <-single)
		}
		f.revoke(t, 1)
		f.advance(forwardPause)
		r.want(t, "after the revocation", 50, 0, 2)
		if err := <-single; !errors.Is(err, errs.ErrLeaseNotFound) {
			t.Errorf("RenewLeaseHere = %v, want ErrLeaseNotFound", err)
		}
	})
}

// TestMissingLeaseNeedsQuorum checks that a leader whose proof is recent, but which may have been
// deposed since, does not report a lease as missing. Its successor may have granted the lease.
func TestMissingLeaseNeedsQuorum(t *testing.T) {
	f := newFake(t, 1)
	defer f.cfg.Life.Stop()
	f.unverified = errs.ErrNotPrimaryLessor
	if _, ok, err := f.RenewNow(nil, 2); ok {
		t.Errorf("RenewNow responded with %v, want it to wait", err)
	}
	ttls, err := f.RenewLeasesHere(t.Context(), []base.LeaseID{2, 1})
	want := []int64{peerapi.RenewalPending, 100}
	if err != nil || !slices.Equal(ttls, want) {
		t.Errorf("RenewLeasesHere = %v, %v; want %v", ttls, err, want)
	}
	if _, err := f.LeaseTimeToLiveHere(t.Context(), 2, false); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Errorf("LeaseTimeToLiveHere = %v, want ErrNotPrimaryLessor", err)
	}
}

// TestResponsesToMembers checks that a member that cannot prove its leadership tells other members to look elsewhere.
func TestResponsesToMembers(t *testing.T) {
	f := newFake(t, 1)
	defer f.cfg.Life.Stop()
	for _, c := range []struct{ unproven, want error }{
		{nil, nil},
		{errs.ErrTimeout, errs.ErrNotPrimaryLessor},
		{errs.ErrNotPrimaryLessor, errs.ErrNotPrimaryLessor},
		{errs.ErrStopped, errs.ErrStopped},
	} {
		f.unproven = c.unproven
		if ttl, err := f.RenewLeaseHere(t.Context(), 1); !errors.Is(err, c.want) || err == nil && ttl != 100 {
			t.Errorf("leadership check returns %v: RenewLeaseHere = %d, %v; want TTL 100 or error %v",
				c.unproven, ttl, err, c.want)
		}
		if left, err := f.LeaseTimeToLiveHere(
			t.Context(),
			1,
			false,
		); !errors.Is(err, c.want) ||
			err == nil && left.GrantedTTL != 100 {
			t.Errorf("leadership check returns %v: LeaseTimeToLiveHere = %+v, %v; want granted TTL 100 or error %v",
				c.unproven, left, err, c.want)
		}
	}
	f.unproven = nil
	f.StateChanged(replica.State{})
	if _, err := f.LeaseTimeToLiveHere(t.Context(), 1, false); !errors.Is(err, errs.ErrLeaderChanged) {
		t.Errorf("LeaseTimeToLiveHere on a deposed leader: got error %v, want %v", err, errs.ErrLeaderChanged)
	}
}
