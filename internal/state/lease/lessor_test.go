package lease

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/testing/fakeclock"
)

func fakeLessor() (*Lessor, *fakeclock.Clock) {
	clk := fakeclock.New(time.Date(2026, 1, 2, 3, 4, 5, 678, time.UTC))
	return NewLessor(clk, true), clk
}

func remaining(t *testing.T, l *Lessor, id base.LeaseID) time.Duration {
	t.Helper()
	d, err := l.Remaining(id)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestIdleLessor(t *testing.T) {
	l, clk := fakeLessor()
	l.Granted(Info{ID: 1, TTL: 1})
	clk.Advance(time.Hour)
	if got := l.Due(10); got != nil {
		t.Fatalf("a lessor that is not primary says %v are due", got)
	}
	if _, err := l.Renew(1); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Fatal(err)
	}
	if _, err := l.Remaining(1); !errors.Is(err, errs.ErrNotPrimaryLessor) {
		t.Fatal(err)
	}
	if l.ByRemaining() != nil || l.Checkpoints(10) != nil {
		t.Fatal("an idle lessor has leases")
	}
	l.Promote(nil, time.Second)
	if _, err := l.Renew(1); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatal(err)
	}
	if ids := l.ByRemaining(); ids == nil || len(ids) != 0 {
		t.Fatalf("a primary without leases lists %v; only an idle one lists nil", ids)
	}
}

// TestExpiry checks that a lease is never due early, not even by a nanosecond, and that it is due
// again after RevokeRetry until it is revoked.
func TestExpiry(t *testing.T) {
	l, clk := fakeLessor()
	l.Promote(nil, 0)
	l.Granted(Info{ID: 1, TTL: 10})
	clk.Advance(10*time.Second - 1)
	if got := l.Due(10); got != nil {
		t.Fatalf("Due a nanosecond before expiry = %v, want none", got)
	}
	clk.Advance(1)
	if got := l.Due(10); !reflect.DeepEqual(got, []base.LeaseID{1}) {
		t.Fatalf("Due at expiry = %v, want [1]", got)
	}
	if got := l.Due(10); got != nil {
		t.Fatalf("second call to Due = %v, want none", got)
	}
	r, err := l.Renew(1)
	if err != nil || !r.Expired || r.TTL != 10 {
		t.Fatalf("Renew of an expired lease = %+v, %v; want Expired with TTL 10", r, err)
	}
	if remaining(t, l, 1) > 0 {
		t.Fatal("the refused renewal prolonged it")
	}
	clk.Advance(RevokeRetry - 1)
	if got := l.Due(10); got != nil {
		t.Fatalf("Due before the retry interval = %v, want none", got)
	}
	clk.Advance(1)
	if got := l.Due(10); len(got) != 1 {
		t.Fatal("a failed revocation is not tried again")
	}
	l.Revoked(1)
	l.Revoked(1) // revoking a second time is harmless
	clk.Advance(time.Hour)
	if got := l.Due(10); got != nil {
		t.Fatalf("Due after revocation = %v, want none", got)
	}
	if _, err := l.Renew(1); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatal(err)
	}
}

func TestRenew(t *testing.T) {
	l, clk := fakeLessor()
	l.Resume([]Info{{ID: 1, TTL: 10}, {ID: 2, TTL: 10, Remaining: 3}}, 0)
	clk.Advance(9 * time.Second)
	if r, err := l.Renew(1); err != nil || r != (Renewal{TTL: 10}) {
		t.Fatalf("Renew = %+v, %v; want a TTL of 10", r, err)
	}
	if got := remaining(t, l, 1); got != 10*time.Second {
		t.Fatalf("remaining time after renewal = %v, want 10s", got)
	}
	if got := l.Due(10); !reflect.DeepEqual(got, []base.LeaseID{2}) {
		t.Fatalf("the lease with 3 s left was not due after 9: %v", got)
	}
	l.Granted(Info{ID: 3, TTL: 20})
	l.Checkpointed(3, 15)
	if r, err := l.Renew(3); err != nil || !r.Clear {
		t.Fatalf("a checkpointed lease is renewed without clearing: %+v, %v", r, err)
	}
	l.Checkpointed(3, 0)
	if r, err := l.Renew(3); err != nil || r.Clear {
		t.Fatalf("Renew(3) after a clearing checkpoint = %+v, %v; want Clear to be false", r, err)
	}
}

// TestPromoteIgnoresCheckpoints checks that a lease gets its full TTL, and that its checkpoint is still
// known so that it can be cleared.
func TestPromoteIgnoresCheckpoints(t *testing.T) {
	l, _ := fakeLessor()
	l.Promote([]Info{{ID: 1, TTL: 10}, {ID: 2, TTL: 100, Remaining: 7}}, time.Second)
	if got := remaining(t, l, 2); got != 101*time.Second {
		t.Errorf("remaining time of a lease with a checkpoint = %v, want 101s", got)
	}
	if got := l.WithCheckpoint(); !slices.Equal(got, []base.LeaseID{2}) {
		t.Errorf("WithCheckpoint() = %v, want lease 2", got)
	}
	l.Revoked(2)
	if got := l.WithCheckpoint(); len(got) != 0 {
		t.Errorf("WithCheckpoint() after the revocation = %v, want none", got)
	}
}

// TestResume checks that leases get their remaining TTL plus the extension, and that the leases of an
// earlier term are forgotten.
func TestResume(t *testing.T) {
	l, clk := fakeLessor()
	l.Promote(nil, 0)
	l.Granted(Info{ID: 9, TTL: 5})
	l.Demote()
	clk.Advance(time.Hour)
	l.Resume([]Info{{ID: 1, TTL: 10}, {ID: 2, TTL: 100, Remaining: 7}}, 1500*time.Millisecond)
	if got := remaining(t, l, 1); got != 11500*time.Millisecond {
		t.Errorf("remaining time without a checkpoint = %v, want 11.5s", got)
	}
	if got := remaining(t, l, 2); got != 8500*time.Millisecond {
		t.Errorf("remaining time from a checkpoint = %v, want 8.5s", got)
	}
	if _, err := l.Remaining(9); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Errorf("Remaining for a lease of an earlier term: error = %v, want ErrLeaseNotFound", err)
	}
	if got := l.ByRemaining(); !reflect.DeepEqual(got, []base.LeaseID{2, 1}) {
		t.Errorf("ByRemaining() = %v, want [2 1]", got)
	}
}

// TestLongestLease checks that extending the maximum TTL does not overflow and expire the lease.
func TestLongestLease(t *testing.T) {
	l, clk := fakeLessor()
	l.Promote([]Info{{ID: 1, TTL: MaxTTL}}, 10*time.Second)
	l.Granted(Info{ID: 2, TTL: MaxTTL})
	clk.Advance(time.Hour)
	if got := l.Due(10); got != nil {
		t.Fatalf("Due after an hour = %v, want none", got)
	}
	if r, err := l.Renew(1); err != nil || r.Expired {
		t.Fatalf("Renew = %+v, %v; want a lease that has not expired", r, err)
	}
	if d := remaining(t, l, 2); d <= 0 {
		t.Fatalf("remaining time of lease 2 = %v, want more than 0", d)
	}
}

// TestSpread checks that after a leader change at most spreadPerSecond leases expire in any second
// that starts with an expiry, that none expires early, and that none is delayed needlessly.
func TestSpread(t *testing.T) {
	for _, c := range []struct {
		name  string
		n     int
		ttl   func(i int, rng *rand.Rand) int64
		extra time.Duration // longest delay allowed
	}{
		{"one instant", 5000, func(int, *rand.Rand) int64 { return 30 }, 7 * time.Second},
		{"already thin", 3000, func(i int, _ *rand.Rand) int64 { return int64(10 + i) }, 0},
		{"few", spreadFrom - 1, func(int, *rand.Rand) int64 { return 30 }, 0},
		{"random", 20000, func(_ int, rng *rand.Rand) int64 { return 5 + rng.Int64N(60) }, 20 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, clk := fakeLessor()
			rng := rand.New(rand.NewPCG(1, 2))
			var all []Info
			for i := range c.n {
				all = append(all, Info{ID: base.LeaseID(i + 1), TTL: c.ttl(i, rng)})
			}
			l.Promote(all, time.Second)
			perSecond := map[int64]int{}
			for _, in := range all {
				late := remaining(t, l, in.ID) - seconds(in.TTL) - time.Second
				if late < 0 {
					t.Fatalf("lease %d runs out %v early", in.ID, -late)
				}
				if late > c.extra {
					t.Fatalf("lease %d expires %v late, want at most %v", in.ID, late, c.extra)
				}
				perSecond[int64(remaining(t, l, in.ID)/time.Second)]++
			}
			if c.n >= spreadFrom {
				for s, n := range perSecond {
					if n > spreadPerSecond {
						t.Errorf("%d leases expire in second %d, want at most %d", n, s, spreadPerSecond)
					}
				}
			}
			// The heaps agree: advancing the clock returns each lease exactly once.
			seen := map[base.LeaseID]bool{}
			for range 4000 {
				clk.Advance(time.Second)
				l.Checkpoints(c.n)
				for _, id := range l.Due(c.n) {
					if seen[id] {
						t.Fatalf("Due returned lease %d twice", id)
					}
					seen[id] = true
					l.Revoked(id)
				}
			}
			if len(seen) != c.n {
				t.Fatalf("%d leases expired, want %d", len(seen), c.n)
			}
		})
	}
}

func TestDueIsBounded(t *testing.T) {
	l, clk := fakeLessor()
	var all []Info
	for i := range 10 {
		all = append(all, Info{ID: base.LeaseID(i + 1), TTL: int64(10 - i)})
	}
	l.Promote(all, 0)
	clk.Advance(time.Minute)
	first := l.Due(4)
	if !reflect.DeepEqual(first, []base.LeaseID{10, 9, 8, 7}) {
		t.Fatalf("Due(4) = %v, want the oldest first: [10 9 8 7]", first)
	}
	rest := append(l.Due(4), l.Due(4)...)
	if !reflect.DeepEqual(rest, []base.LeaseID{6, 5, 4, 3, 2, 1}) {
		t.Fatalf("remaining leases = %v, want 6 down to 1", rest)
	}
}

// TestCheckpoints checks that a lease is checkpointed after each CheckpointInterval without a renewal,
// with its remaining time rounded up, and only if checkpoints are enabled.
func TestCheckpoints(t *testing.T) {
	l, clk := fakeLessor()
	disabled := NewLessor(clk, false)
	all := []Info{{ID: 1, TTL: 1000}, {ID: 2, TTL: 300}, {ID: 3, TTL: 1000}}
	l.Promote(all, time.Second)
	disabled.Promote(all, time.Second)
	check := func(when string, want ...Info) {
		t.Helper()
		if got := l.Checkpoints(10); !slices.Equal(got, want) {
			t.Fatalf("checkpoints %s = %v, want %v", when, got, want)
		}
		if got := disabled.Checkpoints(10); got != nil {
			t.Fatalf("checkpoints %s although they are disabled = %v, want none", when, got)
		}
	}
	clk.Advance(CheckpointInterval - time.Millisecond)
	check("before the interval")
	if _, err := l.Renew(3); err != nil {
		t.Fatal(err)
	}
	clk.Advance(500 * time.Millisecond)
	check("after the interval", Info{ID: 1, TTL: 1000, Remaining: 701}) // 700.501 s are left
	check("right after the last ones")
	l.Revoked(3)
	clk.Advance(CheckpointInterval)
	check("after the second interval", Info{ID: 1, TTL: 1000, Remaining: 401})
	clk.Advance(time.Hour)
	check("of an expired lease")
}

// TestManyLeasesAgainstModel runs random calls against a map of deadlines.
func TestManyLeasesAgainstModel(t *testing.T) {
	for seed := range uint64(5) {
		l, clk := fakeLessor()
		rng := rand.New(rand.NewPCG(seed, 3))
		l.Promote(nil, 0)
		ends := map[base.LeaseID]time.Time{}
		ttls := map[base.LeaseID]int64{}
		for step := range 3000 {
			id := base.LeaseID(1 + rng.IntN(50))
			_, known := ends[id]
			switch rng.IntN(5) {
			case 0:
				if !known {
					ttls[id] = 1 + rng.Int64N(20)
					ends[id] = clk.Now().Add(seconds(ttls[id]))
					l.Granted(Info{ID: id, TTL: ttls[id]})
				}
			case 1:
				r, err := l.Renew(id)
				switch {
				case !known && !errors.Is(err, errs.ErrLeaseNotFound):
					t.Fatalf("seed %d step %d: renewed an unknown lease: %v", seed, step, err)
				case known && (err != nil || r.Expired != !clk.Now().Before(ends[id])):
					t.Fatalf("seed %d step %d: Renew = %+v, %v; want no error, and Expired only from the deadline on",
						seed, step, r, err)
				case known && !r.Expired:
					ends[id] = clk.Now().Add(seconds(ttls[id]))
				}
			case 2:
				l.Revoked(id)
				delete(ends, id)
			case 3:
				clk.Advance(time.Duration(rng.Int64N(int64(3 * time.Second))))
			case 4:
				for _, due := range l.Due(100) {
					if end, ok := ends[due]; !ok || clk.Now().Before(end) {
						t.Fatalf("seed %d step %d: lease %d is due, its end is %v (known %v)", seed, step, due, end, ok)
					}
					l.Revoked(due)
					delete(ends, due)
				}
				for id, end := range ends {
					if !clk.Now().Before(end) {
						t.Fatalf("seed %d step %d: lease %d is over and was not due", seed, step, id)
					}
				}
			}
		}
	}
}

// hundredThousand returns a primary lessor with 100,000 leases.
func hundredThousand() (*Lessor, *fakeclock.Clock) {
	l, clk := fakeLessor()
	all := make([]Info, 100_000)
	for i := range all {
		all[i] = Info{ID: base.LeaseID(i + 1), TTL: int64(600 + i%600)}
	}
	l.Promote(all, time.Second)
	return l, clk
}

func BenchmarkRenew100k(b *testing.B) {
	l, clk := hundredThousand()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if i%1000 == 0 {
			clk.Advance(time.Millisecond)
		}
		if _, err := l.Renew(base.LeaseID(1 + i%100_000)); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkDue100k measures the check that the leader runs twice a second, when no lease is due.
func BenchmarkDue100k(b *testing.B) {
	l, _ := hundredThousand()
	b.ReportAllocs()
	for b.Loop() {
		if l.Due(500) != nil || l.Checkpoints(1000) != nil {
			b.Fatal("Due or Checkpoints returned leases, want none")
		}
	}
}

// TestRenewDoesNotAllocate checks that keepalives for 100,000 leases create no garbage.
func TestRenewDoesNotAllocate(t *testing.T) {
	l, _ := hundredThousand()
	id := base.LeaseID(0)
	if n := testing.AllocsPerRun(1000, func() {
		id++
		if _, err := l.Renew(id); err != nil {
			t.Fatal(err)
		}
		l.Due(500)
	}); n != 0 {
		t.Fatalf("got %v allocations, want 0", n)
	}
}

// TestCheckpointOnItsWay checks that a renewal clears a checkpoint as soon as Checkpoints has returned
// it, even if it has not been applied yet.
func TestCheckpointOnItsWay(t *testing.T) {
	c := fakeclock.New(time.Unix(0, 0))
	l := NewLessor(c, true)
	l.Promote([]Info{{ID: 1, TTL: 329}}, 0)
	c.Advance(CheckpointInterval)
	if got := l.Checkpoints(10); len(got) != 1 || got[0].Remaining != 29 {
		t.Fatalf("Checkpoints = %+v, want one with 29 s remaining", got)
	}
	if r, err := l.Renew(1); err != nil || !r.Clear {
		t.Fatalf("Renew = %+v, %v; want Clear", r, err)
	}
}
