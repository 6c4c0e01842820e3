package server

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/state/membership"
)

func (c *testCluster) grant(nd *node, id base.LeaseID, ttl int64) {
	c.t.Helper()
	must(c.t, c.run("a grant", func() error {
		_, err := nd.leaseGrant(context.Background(), &wire.LeaseGrantRequest{ID: id, TTL: ttl})
		return err
	}))
}

func (c *testCluster) renew(nd *node, id base.LeaseID) (ttl int64, err error) {
	err = c.run("a renewal", func() (err error) {
		ttl, err = nd.Leases.LeaseRenew(context.Background(), id)
		return err
	})
	return ttl, err
}

func (c *testCluster) ttl(nd *node, id base.LeaseID) (r *pb.LeaseTimeToLiveResponse, err error) {
	err = c.run("a time to live", func() (err error) {
		r, err = nd.Leases.LeaseTimeToLive(context.Background(), &wire.LeaseTimeToLiveRequest{ID: id, Keys: true})
		return err
	})
	return r, err
}

func (c *testCluster) count(kind string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls[kind]
}

// TestLeasesAnywhere checks that only the leader expires leases, but all members serve requests for them.
func TestLeasesAnywhere(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.grant(l, 7, 60)
	must(t, c.run("a put", func() error { return l.put(&pb.PutRequest{Key: []byte("k"), Lease: 7}) }))
	for _, nd := range c.nodes {
		if ttl, err := c.renew(nd, 7); err != nil || ttl != 60 {
			t.Errorf("member %d: renew = %d, %v; want 60", nd.id, ttl, err)
		}
		r, err := c.ttl(nd, 7)
		if err != nil || r.GrantedTTL != 60 || r.TTL < 55 || len(r.Keys) != 1 || r.Header.MemberId != uint64(nd.id) {
			t.Errorf("member %d: time to live = %v, %v; want 55 to 60 s and one key", nd.id, r, err)
		}
		if _, err := c.renew(nd, 99); !errors.Is(err, errs.ErrLeaseNotFound) {
			t.Errorf("member %d: renewing an unknown lease: got %v, want ErrLeaseNotFound", nd.id, err)
		}
		if r, err := c.ttl(nd, 99); err != nil || r.TTL != -1 {
			t.Errorf("member %d: time to live of an unknown lease = %v, %v; want -1", nd.id, r, err)
		}
	}
	if renewals, ttls := c.count("renew"), c.count("ttl"); renewals != 4 || ttls != 4 {
		t.Errorf("%d and %d questions, want one of each follower for each lease", renewals, ttls)
	}
	if _, err := c.others(l)[0].Local().RenewLeaseHere(t.Context(), 7); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Errorf("RenewLeaseHere on a follower: got error %v, want %v", err, errs.ErrNotPrimaryLessor)
	}
}

// TestForwardAcrossElection checks that if the leader vanishes during a renewal and never responds, the
// next leader gets the request.
func TestForwardAcrossElection(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	c.grant(old, 7, 60)
	f := c.others(old)[0]
	c.cutOff(old.id, true)
	if ttl, err := c.renew(f, 7); err != nil || ttl != 60 {
		t.Fatalf("renew = %d, %v; want 60", ttl, err)
	}
	if c.leader() == old {
		t.Fatal("the old leader still leads, want a new one")
	}
	c.cutOff(c.leader().id, true)
	// There is no quorum now. Soon the old leader's confirmation is too old.
	for range 300 {
		c.advance(10 * time.Millisecond)
	}
	_, err := c.renew(f, 7)
	if !errors.Is(err, errs.ErrNoLeader) && !errors.Is(err, errs.ErrNotPrimaryLessor) && !errors.Is(err, errs.ErrTimeout) {
		t.Fatalf("renewal without a quorum: got error %v, want ErrNoLeader, ErrNotPrimaryLessor or ErrTimeout", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	got := later(func() error { _, err := f.Leases.LeaseRenew(ctx, 7); return err })
	cancel()
	if err := result(c, "the client's end", got); !errors.Is(err, errs.ErrCanceled) {
		t.Fatalf("canceled LeaseRenew: got error %v, want %v", err, errs.ErrCanceled)
	}
}

// TestDeposedLeaderEndsNoLease pauses a leader (as with SIGSTOP) until its leases have expired by its own
// clock, while the client renews at a new leader. When the old leader resumes, it must neither revoke nor
// renew the lease.
func TestDeposedLeaderEndsNoLease(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	c.grant(old, 7, 10)
	must(t, c.run("a put", func() error { return old.put(&pb.PutRequest{Key: []byte("k"), Lease: 7}) }))
	if _, err := c.renew(old, 7); err != nil {
		t.Fatal(err)
	}
	c.pause(old.id)
	l := c.leader()
	if l == old {
		t.Fatal("the old leader still leads, want a new one")
	}
	for range 12 {
		if ttl, err := c.renew(l, 7); err != nil || ttl != 10 {
			t.Fatalf("renew = %d, %v; want 10", ttl, err)
		}
		for range 100 {
			c.advance(10 * time.Millisecond)
		}
	}
	if old.leader.Term() == 0 {
		t.Fatal("the old leader already knows that it was deposed, want it unaware")
	}
	deliver := c.resume(old, 15*time.Second) // the lease has expired by its clock, and it still believes to be the leader
	renewed := later(func() error { _, err := old.Leases.LeaseRenew(context.Background(), 7); return err })
	old.settle()
	if closed(renewed) {
		t.Fatalf("the deposed leader's renewal returned %v, want it to wait for a quorum", <-renewed)
	}
	deliver()
	must(t, result(c, "the renewal at the new leader", renewed))
	for range 300 {
		c.advance(10 * time.Millisecond)
	}
	must(t, c.run("a read", func() error { return l.Linearize(context.Background()) }))
	if _, ok := l.cfg.Machine.Leases.Lookup(7); !ok {
		t.Fatal("the lease was ended by a leader of the past")
	}
	if c.count("renew") == 0 {
		t.Fatal("the old leader renewed by itself")
	}
}

// TestDeposedLeaderKnowsNoNewLease checks that a leader that was just deposed, and whose proof of leadership is
// still recent, does not report a lease as missing if its successor has granted that lease.
func TestDeposedLeaderKnowsNoNewLease(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	c.grant(old, 7, 60)
	if _, err := c.renew(old, 7); err != nil {
		t.Fatal(err)
	}
	c.pause(old.id)
	c.grant(c.leader(), 8, 60)
	deliver := c.resume(old, 0)
	renewed := later(func() error { _, err := old.Leases.LeaseRenew(context.Background(), 8); return err })
	old.settle()
	deliver()
	if err := result(c, "the renewal", renewed); err != nil {
		t.Errorf("renewing the new lease at the old leader: %v, want success", err)
	}
}

// TestRenewWhileApplyIsStuck checks that the leader can prove its leadership and renew leases while it
// applies a slow entry.
func TestRenewWhileApplyIsStuck(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.grant(l, 7, 60)
	for range 150 { // let any proof get too old
		c.advance(10 * time.Millisecond)
	}
	l = c.leader()
	must(t, c.run("a put", func() error { return l.put(&pb.PutRequest{Key: []byte("k")}) }))
	stuck, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	go l.OnApply(t.Context(), func() { //nolint:errcheck // only the wait matters
		close(stuck)
		<-release
	})
	<-stuck
	// The clocks stand still from here on, because advancing them waits for the apply goroutine.
	f := c.others(l)[0]
	must(t, await(t, later(func() error { return f.put(&pb.PutRequest{Key: []byte("k")}) }), "a put at a follower"))
	renewed := later(func() error { _, err := l.Leases.LeaseRenew(t.Context(), 7); return err })
	if err := await(t, renewed, "the renewal"); err != nil {
		t.Errorf("renewing while an entry is being applied: %v, want success", err)
	}
}

// TestPausedLeaderAsksAgain checks that a leader that was paused for less than an election timeout confirms
// its leadership before it responds.
func TestPausedLeaderAsksAgain(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.grant(l, 7, 60)
	if _, err := c.renew(l, 7); err != nil {
		t.Fatal(err)
	}
	if !l.rounds.Confirmed(l.leader.Term(), l.clock.Now().Add(-l.cfg.ElectionTimeout)) {
		t.Fatal("Confirmed = false right after a renewal, want true")
	}
	must(t, l.leader.Confirm(t.Context())) // returns immediately, thanks to the last round
	c.pause(l.id)
	deliver := c.resume(l, 1100*time.Millisecond)
	asked := later(func() error { return l.leader.Confirm(context.Background()) })
	l.settle()
	if closed(asked) {
		t.Fatal("the request completed with a leadership confirmation from before the pause, want it to wait")
	}
	deliver()
	must(t, result(c, "the confirmation", asked))
}

// TestMoveLeader checks which members are accepted as the target, and that the target leads afterward.
func TestMoveLeader(t *testing.T) {
	c := newCluster(t, 3, nil)
	learner := c.join(true)
	l := c.leader()
	f := c.others(l)[0]
	move := func(nd *node, to uint64) error {
		return c.run("MoveLeader", func() error {
			_, err := nd.Maintenance.MoveLeader(context.Background(), &pb.MoveLeaderRequest{TargetID: to})
			return err
		})
	}
	if err := move(f, uint64(f.id)); !errors.Is(err, errs.ErrNotLeader) {
		t.Errorf("MoveLeader on a follower: got error %v, want %v", err, errs.ErrNotLeader)
	}
	for _, id := range []uint64{0, 99, uint64(learner.id)} {
		if err := move(l, id); !errors.Is(err, errs.ErrBadLeaderTransferee) {
			t.Errorf("moving to %d: got %v, want ErrBadLeaderTransferee", id, err)
		}
	}
	must(t, move(l, uint64(l.id))) // it is the leader already
	must(t, move(l, uint64(f.id)))
	if c.leader() != f {
		t.Fatal("the target of MoveLeader is not the leader")
	}
	c.cutOff(l.id, true)
	ctx, cancel := context.WithCancel(t.Context())
	got := later(func() error {
		_, err := f.Maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: uint64(l.id)})
		return err
	})
	for range 50 {
		c.advance(10 * time.Millisecond)
	}
	cancel()
	if err := result(c, "the client's end", got); !errors.Is(err, errs.ErrTransferTooLong) {
		t.Fatalf("canceled MoveLeader: got error %v, want %v", err, errs.ErrTransferTooLong)
	}
}

// TestStopHandsOver checks that a stopping leader transfers leadership to the member that has been connected the
// longest, and that the new leader gives leases their full TTL.
func TestStopHandsOver(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.grant(l, 7, 60)
	heir := c.others(l)[1]
	c.set(func() {
		for _, nd := range c.nodes {
			c.since[nd.id] = l.clock.Now().Add(-time.Second)
		}
		c.since[heir.id] = l.clock.Now().Add(-time.Minute)
	})
	for range 300 {
		c.advance(10 * time.Millisecond)
	}
	term := l.leader.Term()
	if term == 0 {
		t.Fatal("the leader lost its leadership before the test took it away")
	}
	done := make(chan struct{})
	go func() { l.stop(); close(done) }()
	c.until("the stop", func() bool { return closed(done) })
	if st := heir.rep.State(); !st.IsLeader || st.Term != term+1 {
		t.Fatalf("the successor's state = %+v, want the leader of term %d", st, term+1)
	}
	if r, err := c.ttl(heir, 7); err != nil || r.TTL < 60 {
		t.Errorf("time to live under the new leader = %v, %v; want at least 60 s", r, err)
	}
	if in, _ := heir.cfg.Machine.Leases.Lookup(7); in.Remaining != 0 {
		t.Errorf("lease after the handover = %+v, want no checkpoint", in)
	}
}

// TestStopAlone checks that a single member does not wait for a leadership transfer when it stops.
func TestStopAlone(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	for _, nd := range c.others(l) {
		c.cutOff(nd.id, true)
	}
	done := make(chan struct{})
	go func() { l.stop(); close(done) }()
	c.until("the stop", func() bool { return closed(done) })
}

// TestTimeoutReasons checks the errors of a proposed write that gets no response.
func TestTimeoutReasons(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	f := c.others(l)[0]
	for range 400 { // longer than an election
		c.advance(10 * time.Millisecond)
	}
	now := l.clock.Now()
	c.set(func() {
		for _, nd := range c.nodes {
			c.since[nd.id] = now
		}
	})
	for _, tc := range []struct {
		name  string
		nd    *node
		start time.Time
		want  error
	}{
		{"leader, connected", l, now, errs.ErrTimeout},
		{"leader, connected later", l, now.Add(-time.Millisecond), errs.ErrTimeoutDueToConnectionLost},
		{"leader, elected meanwhile", l, l.leader.Since().Add(-time.Millisecond), errs.ErrTimeoutDueToLeaderFail},
		{"follower, connected", f, now, errs.ErrTimeout},
		{"follower, connected later", f, now.Add(-time.Millisecond), errs.ErrTimeoutDueToConnectionLost},
	} {
		if err := tc.nd.leader.TimeoutError(tc.start); !errors.Is(err, tc.want) {
			t.Errorf("%s: TimeoutError = %v, want %v", tc.name, err, tc.want)
		}
	}
	c.cutOff(l.id, true)
	if err := f.leader.TimeoutError(now); !errors.Is(err, errs.ErrTimeoutDueToConnectionLost) {
		t.Errorf("TimeoutError with the leader cut off: got error %v, want %v",
			err, errs.ErrTimeoutDueToConnectionLost)
	}
}

// TestFirstOfTermOnce checks that the empty entry with which raft replaces a premature configuration change
// is not mistaken for the first entry of a term.
func TestFirstOfTermOnce(t *testing.T) {
	f := newFixture(t, true, nil)
	f.grant(7, 100)
	f.clock.Advance(20 * time.Second)
	must(t, f.OnApply(t.Context(), func() { f.Applier.firstOfTerm(f.leader.Term()) }))
	r, err := f.Leases.LeaseTimeToLive(t.Context(), &wire.LeaseTimeToLiveRequest{ID: 7})
	if err != nil || r.TTL > 80 {
		t.Fatalf("LeaseTimeToLive = %v, %v; want at most 80s, because the countdown must not restart", r, err)
	}
}

// elections counts the leader changes that are reported to the metrics.
type elections struct {
	quiet
	seen atomic.Int32
}

func (e *elections) LeaderChanged() { e.seen.Add(1) }

func TestFirstLeaderIsCounted(t *testing.T) {
	e := &elections{}
	newFixture(t, true, func(c *Config) { c.Metrics = e })
	if n := e.seen.Load(); n != 1 {
		t.Errorf("%d leader changes were counted, want 1", n)
	}
}

// TestForwardToNewMember covers a member that was disconnected and now follows a leader that it does not
// know yet. Requests for the leader must wait until the entry that added the leader is applied.
func TestForwardToNewMember(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.grant(l, 7, 60)
	f := c.others(l)[0]
	members := f.cfg.Machine.Members
	m, _ := members.Get(l.id)
	members.Apply(raftpb.ConfChangeRemoveNode, membership.Change{Member: m})
	renewed := later(func() error { _, err := f.Leases.LeaseRenew(t.Context(), 7); return err })
	for range 10 {
		c.advance(10 * time.Millisecond)
	}
	members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: m})
	if err := result(c, "the renewal", renewed); err != nil {
		t.Fatal(err)
	}
}

// TestStopBetweenQuestions checks that a request that waits to ask the leader again ends with ErrStopped.
// Clients try another member after that error, but not after ErrCanceled.
func TestStopBetweenQuestions(t *testing.T) {
	f := newFixture(t, true, nil)
	cfg := leader.Config{
		ID: ownID, ElectionTimeout: time.Second, RequestTimeout: f.cfg.requestTimeout(),
		Members: f.cfg.Machine.Members, Replica: f.rep, Reads: f.rounds, Peers: f.peers, Applied: f.Applied,
		Clock: f.clock, Logger: f.log,
	}
	for range 100 {
		cfg.Life = lifecycle.New(cfg.Clock)
		err := leader.New(cfg).Ask(t.Context(), time.Second, func(context.Context, string) (bool, error) {
			cfg.Life.Stop()
			return false, nil
		})
		if !errors.Is(err, errs.ErrStopped) {
			t.Fatalf("Ask during shutdown: got error %v, want %v", err, errs.ErrStopped)
		}
	}
}
