package server

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state/alarm"
)

// TestWaitEnds checks that when a wait ends early, its error tells whether the request may have been executed.
// A context error means that the request was certainly not executed.
func TestWaitEnds(t *testing.T) {
	t.Run("no leader, client gone", func(t *testing.T) {
		f := newFixture(t, false, nil)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := caller.Whole(f.Put(caller.Blocking(ctx), putRequest(t, &pb.PutRequest{Key: []byte("k")})))
		if !errors.Is(err, errs.ErrRawCanceled) {
			t.Fatalf("Put with a canceled context: got error %v, want %v", err, errs.ErrRawCanceled)
		}
	})
	t.Run("no leader, client's deadline", func(t *testing.T) {
		f := newFixture(t, false, nil)
		ctx, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
		defer cancel()
		_, err := caller.Whole(f.Put(caller.Blocking(ctx), putRequest(t, &pb.PutRequest{Key: []byte("k")})))
		if !errors.Is(err, errs.ErrRawDeadline) {
			t.Fatalf("Put past its deadline: got error %v, want %v", err, errs.ErrRawDeadline)
		}
	})
	t.Run("no leader, request timeout", func(t *testing.T) {
		f := newFixture(t, false, nil)
		got := later(func() error { return f.put(&pb.PutRequest{Key: []byte("k")}) })
		if err := advanceUntil(f, time.Second, got, "the timeout"); !errors.Is(err, errs.ErrRawDeadline) {
			t.Fatalf("Put that timed out: got error %v, want %v", err, errs.ErrRawDeadline)
		}
	})
	t.Run("no leader, read", func(t *testing.T) {
		f := newFixture(t, false, nil)
		got := later(func() error { return f.Linearize(context.Background()) })
		if err := advanceUntil(f, time.Second, got, "the timeout"); !errors.Is(err, errs.ErrTimeout) {
			t.Fatalf("Linearize that timed out: got error %v, want %v", err, errs.ErrTimeout)
		}
		if _, err := caller.Whole(
			f.Reads.Range(caller.Blocking(t.Context()), &wire.RangeRequest{Key: []byte("k"), Serializable: true}),
		); err != nil {
			t.Fatalf("serializable read without a leader: got error %v, want nil", err)
		}
	})
	t.Run("stopped", func(t *testing.T) {
		f := newFixture(t, false, nil)
		write := later(func() error { return f.put(&pb.PutRequest{Key: []byte("k")}) })
		read := later(func() error { return f.Linearize(context.Background()) })
		renew := later(func() error { _, err := f.Leases.LeaseRenew(context.Background(), 1); return err })
		f.stop()
		for _, c := range []<-chan error{write, read, renew} {
			if err := await(t, c, "the end"); !errors.Is(err, errs.ErrStopped) {
				t.Fatalf("request pending at shutdown: got error %v, want %v", err, errs.ErrStopped)
			}
		}
	})
}

// TestAbandoned tests every combination of the reason why a wait ends and the state of the proposal.
func TestAbandoned(t *testing.T) {
	f := newFixture(t, true, nil)
	now := f.clock.Now()
	elected := f.leader.Since()
	for _, c := range []struct {
		name  string
		cause error
		taken bool // raft has the proposal already
		start time.Time
		want  error
	}{
		{"canceled in time", context.Canceled, false, now, errs.ErrRawCanceled},
		{"canceled too late", context.Canceled, true, now, errs.ErrCanceled},
		{"deadline while queued behind others", context.DeadlineExceeded, false, now, errs.ErrTimeout},
		{"deadline too late", context.DeadlineExceeded, true, now, errs.ErrTimeout},
		{
			"a leader took over meanwhile", context.DeadlineExceeded, true, elected.Add(-time.Second),
			errs.ErrTimeoutDueToLeaderFail,
		},
		{"long before the leader", context.DeadlineExceeded, true, elected.Add(-3 * time.Second), errs.ErrTimeout},
	} {
		w := f.waiters.new()
		w.id, w.start = 99, c.start
		if c.taken {
			w.prop.Withdraw() // a second call reports that the proposal is no longer waiting
		}
		f.waiters.put(w)
		if err := f.abandon(w, c.cause); !errors.Is(err, c.want) {
			t.Errorf("%s: abandon = %v, want %v", c.name, err, c.want)
		}
		if f.waiters.has(99) {
			t.Errorf("%s: the waiter is still registered after abandon", c.name)
		}
	}
}

func TestRequestTooLarge(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.MaxRequestBytes = 1000 })
	if err := f.put(
		&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 2000)},
	); !errors.Is(
		err,
		errs.ErrRequestTooLarge,
	) {
		t.Fatalf("Put above the size limit: got error %v, want %v", err, errs.ErrRequestTooLarge)
	}
	must(t, f.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 900)}))
}

func (f *fixture) grant(id base.LeaseID, ttl int64) {
	f.t.Helper()
	_, err := f.leaseGrant(f.t.Context(), &wire.LeaseGrantRequest{ID: id, TTL: ttl})
	must(f.t, err)
}

// TestLeaseEnds checks that an expired lease is revoked together with its keys, but not before its TTL has
// passed. A renewal after the revocation reports that the lease does not exist.
func TestLeaseEnds(t *testing.T) {
	f := newFixture(t, true, nil)
	f.grant(7, 10)
	must(t, f.put(&pb.PutRequest{Key: []byte("k"), Lease: 7}))
	gone, _ := f.cfg.Machine.Leases.Gone(7)
	f.clock.Advance(9999 * time.Millisecond)
	if ttl, err := f.Leases.LeaseRenew(t.Context(), 7); err != nil || ttl != 10 {
		t.Fatalf("LeaseRenew = %d, %v; want 10", ttl, err)
	}
	f.clock.Advance(9999 * time.Millisecond)
	if r, err := f.Leases.LeaseTimeToLive(t.Context(), &wire.LeaseTimeToLiveRequest{ID: 7, Keys: true}); err != nil ||
		r.TTL != 0 || r.GrantedTTL != 10 || len(r.Keys) != 1 {
		t.Fatalf("time to live = %v, %v; want 0 of 10 s and one key", r, err)
	}
	select {
	case <-gone:
		t.Fatal("the lease expired before its TTL had passed")
	default:
	}
	f.clock.Advance(time.Second)
	await(t, gone, "the lease to be revoked")
	// A renewal in the middle of the revocation is retried after a pause, which never ends on this clock.
	must(t, f.Linearize(t.Context()))
	if _, err := f.Leases.LeaseRenew(t.Context(), 7); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatalf("renewing the revoked lease: got %v, want %v", err, errs.ErrLeaseNotFound)
	}
	v := f.kv.View()
	defer v.Release()
	if _, ok := v.Get([]byte("k")); ok {
		t.Fatal("the key outlived its lease")
	}
	if r, err := f.Leases.LeaseTimeToLive(t.Context(), &wire.LeaseTimeToLiveRequest{ID: 7}); err != nil || r.TTL != -1 {
		t.Fatalf("time to live = %v, %v; want -1", r, err)
	}
}

func TestRenewPaths(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.LeaseCheckpoints = true })
	if _, err := f.Leases.LeaseRenew(t.Context(), 99); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatalf("LeaseRenew of an unknown lease: got error %v, want %v", err, errs.ErrLeaseNotFound)
	}
	// The response is sent after a checkpoint of the lease is cleared through the log.
	f.grant(7, 350)
	f.clock.Advance(5 * time.Minute)
	limit := time.After(patience)
	for in, _ := f.cfg.Machine.Leases.Lookup(7); in.Remaining != 50; in, _ = f.cfg.Machine.Leases.Lookup(7) {
		select {
		case <-limit:
			t.Fatalf("no checkpoint after five minutes: %+v", in)
		default:
			runtime.Gosched()
		}
	}
	if ttl, err := f.Leases.LeaseRenew(t.Context(), 7); err != nil || ttl != 350 {
		t.Fatalf("LeaseRenew = %d, %v; want 350", ttl, err)
	}
	if in, _ := f.cfg.Machine.Leases.Lookup(7); in.Remaining != 0 {
		t.Fatalf("lease after a renewal = %+v, want its checkpointed remaining time cleared", in)
	}
	// IDs that the server chooses are positive and not in use.
	seen := map[int64]bool{}
	for range 20 {
		r, err := f.leaseGrant(t.Context(), &wire.LeaseGrantRequest{TTL: 50})
		must(t, err)
		if r.ID <= 0 || seen[r.ID] || r.TTL != 50 {
			t.Fatalf("grant = %v, want a new positive ID and TTL 50", r)
		}
		seen[r.ID] = true
	}
	all, err := f.Leases.LeaseLeases(t.Context())
	must(t, err)
	if len(all.Leases) != 21 || all.Leases[20].ID != 7 {
		t.Fatalf("leases = %v, want 21 ordered by remaining time, with lease 7 last", all.Leases)
	}
}

// TestRenewWithoutPrimary checks that a renewal on a new leader that does not expire leases yet waits,
// without spinning, until the client or the server ends.
func TestRenewWithoutPrimary(t *testing.T) {
	f := newFixture(t, true, nil)
	f.grant(7, 100)
	f.Leases.StateChanged(replica.State{})
	ctx, cancel := context.WithCancel(t.Context())
	got := later(func() error { _, err := f.Leases.LeaseRenew(ctx, 7); return err })
	cancel()
	if err := await(t, got, "the client's end"); !errors.Is(err, errs.ErrCanceled) {
		t.Fatalf("canceled LeaseRenew: got error %v, want %v", err, errs.ErrCanceled)
	}
	got = later(func() error { _, err := f.Leases.LeaseRenew(context.Background(), 7); return err })
	f.stop()
	if err := await(t, got, "the server's end"); !errors.Is(err, errs.ErrStopped) {
		t.Fatalf("LeaseRenew during shutdown: got error %v, want %v", err, errs.ErrStopped)
	}
}

// TestQuotaAtApply checks that a request that was accepted just before the quota was used up takes effect,
// but the response is NOSPACE. The alarm is raised once.
func TestQuotaAtApply(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.QuotaBytes = 20 << 10 })
	raised := make(chan struct{})
	var err error
	for range 100 {
		if err = f.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)}); err != nil {
			break
		}
	}
	if !errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("puts beyond the quota: got error %v, want %v", err, errs.ErrNoSpace)
	}
	go func() { // the alarm is the next entry
		for len(f.Alarms()) == 0 {
			if f.Linearize(context.Background()) != nil {
				return
			}
		}
		close(raised)
	}()
	await(t, raised, "the alarm")
	must(t, f.Linearize(t.Context()))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := f.Space.CheckQuota(t.Context(), 100); !errors.Is(err, errs.ErrNoSpace) {
				t.Errorf("CheckQuota after the alarm: got error %v, want %v", err, errs.ErrNoSpace)
			}
		})
	}
	wg.Wait()
	if a := f.Alarms(); len(a) != 1 || a[0] != (alarm.Alarm{Member: ownID, Kind: alarm.NoSpace}) {
		t.Fatalf("alarms = %v, want this member's NOSPACE", a)
	}
	must(t, f.Space.CheckQuota(t.Context(), 0)) // a request without cost is accepted
}

// TestNoLeaderEndsStreams checks that streams that require a leader are ended exactly once, after three election
// timeouts without a leader.
func TestNoLeaderEndsStreams(t *testing.T) {
	f := newFixture(t, false, nil)
	lost := make(chan struct{}, 10)
	f.Health.Register(func() { lost <- struct{}{} })
	f.Health.Register(func() { t.Error("the callback ran after it was unregistered") })()
	advanceUntil(f, f.cfg.ElectionTimeout, lost, "the stream to end")
}

// TestCompactPhysical checks that the request returns when the compaction has run.
func TestCompactPhysical(t *testing.T) {
	f := newFixture(t, true, nil)
	for range 2000 {
		must(t, f.put(&pb.PutRequest{Key: []byte("k"), Value: []byte("v")}))
	}
	compact := func() error {
		body := []byte{0x08, 0xd0, 0x0f, 0x10, 0x01} // revision 2000, physical
		var r wire.CompactionRequest
		must(t, r.UnmarshalWire(body))
		fr, err := f.Compact(t.Context(), &r)
		if err == nil {
			fr.Free()
		}
		return err
	}
	compacted := later(compact)
	for !f.compactor.UnderWay() { // its clock is stopped until the entry is applied
		runtime.Gosched()
	}
	must(t, advanceUntil(f, 10*time.Microsecond, compacted, "the compaction"))
	if f.kv.FinishedCompaction() != 2000 {
		t.Fatalf("finished compaction = %d when the request returned, want 2000", f.kv.FinishedCompaction())
	}
	if err := compact(); !errors.Is(err, errs.ErrCompacted) {
		t.Fatalf("second compaction at the same revision: got error %v, want %v", err, errs.ErrCompacted)
	}
}

// TestFaults checks that if a read finds damaged data, the client gets DataLoss and the member stops.
// Rejections and a full disk do not stop it.
func TestFaults(t *testing.T) {
	var reported []error
	fa := fault{report: func(err error) { reported = append(reported, err) }}
	for _, c := range []struct{ in, want error }{
		{errs.ErrCompacted, errs.ErrCompacted},
		{context.Canceled, errs.ErrRawCanceled},
		{context.DeadlineExceeded, errs.ErrRawDeadline},
	} {
		if got := fa.check(c.in); !errors.Is(got, c.want) {
			t.Errorf("check(%v) = %v, want %v", c.in, got, c.want)
		}
	}
	if reported != nil {
		t.Fatalf("reported failures = %v, want none", reported)
	}
	var e *errs.Error
	if err := fa.check(
		errors.New("bad sector"),
	); !errors.As(err, &e) || e.Code != errs.DataLoss || !strings.Contains(e.Text, "bad sector") ||
		len(reported) != 1 {
		t.Fatalf("check = %v and reported %v, want DataLoss with \"bad sector\", reported once", err, reported)
	}
}

// TestStatus checks that Status and similar responses report the components' values.
func TestStatus(t *testing.T) {
	f := newFixture(t, true, nil)
	must(t, f.put(&pb.PutRequest{Key: []byte("k")}))
	st, err := f.Maintenance.Status(t.Context(), &pb.StatusRequest{})
	must(t, err)
	if st.Header.Revision != 2 || st.Leader != ownID || st.RaftAppliedIndex == 0 || st.RaftIndex < st.RaftAppliedIndex ||
		st.Version != "3.7.1" || len(st.Errors) != 0 || st.DbSize == 0 {
		t.Fatalf("Status = %v, want a healthy 3.7.1 leader at revision 2 with raft indexes and a size", st)
	}
	for _, linearizable := range []bool{true, false} {
		must(t, f.Read(t.Context(), linearizable))
	}
	if !f.HasLeader() || f.IsLearner() {
		t.Fatalf("HasLeader() = %v and IsLearner() = %v, want true and false", f.HasLeader(), f.IsLearner())
	}
	if _, err := f.Maintenance.MoveLeader(
		t.Context(),
		&pb.MoveLeaderRequest{TargetID: 1},
	); !errors.Is(
		err,
		errs.ErrBadLeaderTransferee,
	) {
		t.Fatalf("MoveLeader to an unknown member: got error %v, want %v", err, errs.ErrBadLeaderTransferee)
	}
	if _, err := f.Maintenance.Alarm(t.Context(), &pb.AlarmRequest{Action: 9}); !errors.Is(err, errs.ErrUnknownMethod) {
		t.Fatalf("Alarm with an unknown action: got error %v, want %v", err, errs.ErrUnknownMethod)
	}
	for _, id := range []uint64{1, ownID} {
		_, err := f.Cluster.MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: id})
		if want := map[bool]error{
			true:  errs.ErrMemberNotEnoughStarted,
			false: errs.ErrMemberNotFound,
		}[id == ownID]; !errors.Is(
			err,
			want,
		) {
			t.Fatalf("MemberRemove(%x): got error %v, want %v", id, err, want)
		}
	}
}

func TestNameThatIsNotUTF8(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.Name = "gr\xfc\xdfe" }) // waits until the member serves
	own, _ := f.cfg.Machine.Members.Get(ownID)
	if want := "gr\uFFFD\uFFFDe"; own.Name != want {
		t.Errorf("published name = %q, want %q", own.Name, want)
	}
}
