package memory

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/testing/fakeclock"
)

const (
	// unit is one percent of a test's budget. It is so large that fixed costs and blocks do not matter.
	unit      = 10 << 20
	testTotal = 100 * unit
)

// fixture is a running Budget. Tests run in a synctest bubble, so that they can wait until Run has nothing left to do.
type fixture struct {
	*Budget
	t     *testing.T
	clock *fakeclock.Clock

	events []string // what owners were asked to do; read it only after synctest.Wait
}

func withBudget(t *testing.T, cfg Config, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, clock: fakeclock.New(time.Unix(1e9, 0))}
		cfg.Total, cfg.Clock = testTotal, f.clock
		f.Budget = New(cfg)
		go f.Run(t.Context())
		synctest.Wait()
		test(f)
		synctest.Wait()
		f.checkInvariants()
	})
}

// owner records what the budget asks for, and gives up nothing.
type owner struct {
	f       *fixture
	name    string
	stalled time.Duration // how long its streams have stalled
}

func (o *owner) ResetStalled(patience time.Duration) bool {
	if o.stalled < patience {
		return false
	}
	o.stalled = 0
	o.f.events = append(o.f.events, "reset "+o.name)
	return true
}

func (o *owner) Evict() { o.f.events = append(o.f.events, "evict "+o.name) }

// percentBytes returns the charge for which an account takes the given part of the budget, including its reserve.
func percentBytes(p int) int { return p * unit / 17 * 16 }

// holding opens an account without an owner that takes p percent of the budget.
func (f *fixture) holding(host string, p int) *Account {
	a := f.Open(host, 0, nil)
	a.Add(Requests, percentBytes(p))
	return a
}

// stalling is like holding, for an account whose streams have stalled for the given time.
func (f *fixture) stalling(host string, p int, stalled time.Duration) *Account {
	a := f.Open(host, 0, &owner{f, host, stalled})
	a.Add(Responses, percentBytes(p))
	return a
}

// check lets Run make its next periodic check.
func (f *fixture) check() {
	synctest.Wait()
	f.clock.Advance(checkInterval)
	synctest.Wait()
}

func (f *fixture) wantEvents(when string, want ...string) {
	f.t.Helper()
	synctest.Wait()
	if !slices.Equal(f.events, want) {
		f.t.Fatalf("%s: owners were asked for %q, want %q", when, f.events, want)
	}
	f.events = nil
}

// growing is a call of Grow on another goroutine.
type growing struct {
	*Reservation
	result chan error
}

var errWaiting = errors.New("still waiting")

func grow(ctx context.Context, r *Reservation, n int) growing {
	g := growing{r, make(chan error, 1)}
	go func() { g.result <- r.Grow(ctx, n) }()
	synctest.Wait()
	return g
}

func (f *fixture) grow(a *Account, p int) growing {
	return grow(f.t.Context(), a.Reserve(Responses), p*unit)
}

func (f *fixture) wantResult(what string, g growing, want error) {
	f.t.Helper()
	synctest.Wait()
	got := errWaiting
	if len(g.result) > 0 {
		got = <-g.result
	}
	if !errors.Is(got, want) {
		f.t.Fatalf("%s: Grow = %v, want %v", what, got, want)
	}
}

// checkInvariants checks that the sums in the tree agree with their parts.
func (f *fixture) checkInvariants() {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var used, evicting int64
	waiting := 0
	for name, c := range f.mu.clients {
		var paid, excess int64
		for a := range c.accounts {
			paid += a.paid.Load()
			excess += a.excess
			waiting += min(1, a.waitingLocked())
			if !a.evictedAt.IsZero() {
				evicting += a.paid.Load()
			}
		}
		if paid != c.paid || excess != c.excess || len(c.accounts) == 0 {
			f.t.Errorf("client %q with %d accounts has paid %d with an excess of %d, want %d and %d",
				name, len(c.accounts), c.paid, c.excess, paid, excess)
		}
		used += paid
	}
	got, want := fmt.Sprint(f.mu.used, f.mu.evicting, len(f.mu.waiting)), fmt.Sprint(used, evicting, waiting)
	if got != want {
		f.t.Errorf("used bytes, evicting bytes and waiting accounts = %s, want %s", got, want)
	}
	for _, o := range f.mu.overdraft {
		foreign := func(r *Reservation) bool { return r.request != o.request || r.overdrawn <= 0 }
		if (o.request == nil) != (len(o.parts) == 0) || slices.ContainsFunc(o.parts, foreign) {
			f.t.Errorf("the overdraft is %+v, want the overdrawn reservations of one request", o)
		}
	}
}

func TestPressure(t *testing.T) {
	for _, c := range []struct {
		used          int // percent
		modest, large Pressure
	}{
		{59, None, None}, {61, None, Wait}, {74, None, Wait}, {76, None, Full},
		{84, None, Full}, {86, Wait, Full}, {99, Wait, Full}, {101, Full, Full},
	} {
		withBudget(t, Config{}, func(f *fixture) {
			// A small connection of the large client is within its share too.
			modest, large, sibling := f.holding("a", 1), f.holding("b", c.used-2), f.holding("b", 1)
			got := []Pressure{modest.Pressure(), sibling.Pressure(), large.Pressure()}
			if want := []Pressure{c.modest, c.modest, c.large}; !slices.Equal(got, want) {
				f.t.Errorf("at %d%%: pressure on the modest, sibling and large accounts = %v, want %v", c.used, got, want)
			}
			for a, p := range map[*Account]Pressure{modest: c.modest, large: c.large} {
				if got := a.TryGrow(Requests, 1); got != (p == None) {
					f.t.Errorf("at %d%%: TryGrow under pressure %v = %v, want the opposite", c.used, p, got)
				}
			}
			if !f.holding("c", 0).TryGrow(Requests, blockBytes) {
				f.t.Errorf("at %d%%: a small request of an idle connection was denied, want it to be allowed", c.used)
			}
		})
	}
}

func TestStalledStreamsAreResetForOthers(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		large, modest := f.stalling("large", 60, patience), f.stalling("modest", 1, patience)
		f.stalling("briefly paused", 20, patience/2)
		f.check()
		f.wantEvents("nobody needs memory")
		large.TryGrow(Requests, 1)
		f.check()
		f.wantEvents("only the stalled account needs memory")
		modest.TryGrow(Requests, 10*unit)
		f.check()
		f.wantEvents("another account needs memory", "reset large")
	})
}

func TestHighPressureResetsSooner(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		f.stalling("a", 84, highPatience)
		f.check()
		f.wantEvents("at 84%")
		f.holding("b", 2)
		f.check()
		f.wantEvents("at 86%", "reset a")
	})
}

func TestStalledOverdraftIsReset(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		f.grow(f.stalling("overdrawn", 0, patience), 200)
		f.grow(f.holding("next", 0), 200)
		f.check()
		f.wantEvents("another request waits for its turn", "reset overdrawn")
	})
}

func TestEvictionStartsWithTheLargestClient(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		f.stalling("modest", 30, 0)
		for _, p := range []int{7, 8, 6} {
			f.Open("greedy", 0, &owner{f, fmt.Sprint(p), 0}).Add(Watches, percentBytes(p))
		}
		f.holding("greedy", 43)
		f.check()
		f.wantEvents("at 94%")
		f.holding("greedy", 2)
		f.wantEvents("at 96%", "evict 8", "evict 7")
		f.check()
		f.wantEvents("while the connections finish their writes")
		f.clock.Advance(highPatience)
		f.wantEvents("after the connections have had their time", "evict 8", "evict 7")
		if got := f.Stats().Evictions; got != 2 {
			f.t.Errorf("Evictions = %d, want 2", got)
		}
	})
}

func TestEvictionOrderOfSmallConnections(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		open := func(name string, identified bool, work int) {
			a := f.Open("host", 0, &owner{f, name, 0})
			if identified {
				a.Identify("host")
			}
			a.Add(Requests, work)
		}
		open("busy", true, 1000)
		open("old idle", true, 0)
		open("new idle", true, 0)
		open("old silent", false, 0)
		open("new silent", false, 0)
		open("large", true, 2*guaranteedBytes)
		f.holding("other", 96)
		f.wantEvents("at 96%",
			"evict large", "evict old silent", "evict new silent", "evict new idle", "evict old idle", "evict busy")
	})
}

func TestAnonymousEvictionStartsWithTheLargestHost(t *testing.T) {
	withBudget(t, Config{RequiresUser: func() bool { return true }}, func(f *fixture) {
		f.stalling("bystander", 12, 0)
		f.stalling("flood", 8, 0)
		f.stalling("flood", 8, 0)
		f.holding("flood", 68)
		f.wantEvents("at 96%", "evict flood", "evict flood")
	})
}

func TestNewConnectionsWait(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		f.holding("a", 99)
		if err := f.AwaitConnection(f.t.Context()); err != nil {
			f.t.Fatalf("AwaitConnection at 99%% = %v, want nil", err)
		}
		f.holding("a", 2)
		canceled, cancel := context.WithCancel(f.t.Context())
		cancel()
		if err := f.AwaitConnection(canceled); !errors.Is(err, context.Canceled) {
			f.t.Fatalf("AwaitConnection at 101%% = %v, want it to wait until its context ends", err)
		}
		admitted := make(chan error)
		go func() { admitted <- f.AwaitConnection(f.t.Context()) }()
		synctest.Wait()
		f.SetTotal(2 * testTotal)
		if err := <-admitted; err != nil {
			f.t.Errorf("AwaitConnection after the total was raised = %v, want nil", err)
		}
	})
}

func TestOneRequestAtATimeOverdraws(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		large, small := f.holding("large", 20), f.holding("small", 1)
		first := f.grow(large, 200)
		f.wantResult("a request that exceeds the budget", first, nil)
		if got := small.Pressure(); got != None || large.Held() < 200*unit {
			f.t.Errorf("with an overdraft: pressure on others = %v and Held = %d, want None and at least %d",
				got, large.Held(), 200*unit)
		}
		second, third := f.grow(large, 200), f.grow(small, 200)
		f.wantResult("more for the overdrawn request", grow(f.t.Context(), first.Reservation, 200*unit), nil)
		first.Add(-200 * unit)
		f.wantResult("the smallest client, while a part is not repaid", third, errWaiting)
		first.Close()
		f.wantResult("the smallest client", third, nil)
		f.wantResult("the larger client", second, errWaiting)
		small.Close()
		f.wantResult("the larger client, after the overdrawn account was closed", second, nil)
		third.Close()
		f.wantResult("a fourth request", f.grow(large, 200), errWaiting)
	})
}

func TestWithRequestSharesTheOverdraft(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		ctx := NewContext(f.t.Context(), f.holding("a", 0))
		outer := grow(ctx, Reserve(ctx, Requests), 200*unit)
		other := grow(ctx, Reserve(ctx, Requests), 200*unit)
		inner := grow(ctx, Reserve(WithRequest(ctx, outer.Reservation), Responses), 200*unit)
		f.wantResult("a second reservation of the overdrawn request", inner, nil)
		outer.Close()
		f.wantResult("another request, while the second reservation is open", other, errWaiting)
		inner.Close()
		f.wantResult("another request", other, nil)
	})
}

func TestArrivingRequestsTakeTheirOwnTurns(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a, ctx := f.holding("a", 80), f.t.Context()
		first, second := grow(ctx, a.ReserveArrival(), unit), grow(ctx, a.ReserveArrival(), unit)
		f.wantResult("the first arriving request", first, nil)
		f.wantResult("a request that is being served", f.grow(a, 200), nil)
		f.wantResult("the second arriving request", second, errWaiting)
		first.Close()
		f.wantResult("the second arriving request, after the first", second, nil)
	})
}

func TestEmptyGrowTakesNoTurn(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a := f.holding("a", 80)
		empty := f.grow(a, 0)
		f.wantResult("no bytes", empty, nil)
		f.wantResult("the next request", f.grow(a, 200), nil)
	})
}

func TestOverdraftEndsOnceItFits(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		other, a := f.holding("other", 86), f.holding("a", 0)
		running, huge := f.grow(a, 1), f.grow(a, 200)
		f.wantResult("the next request", huge, errWaiting)
		other.Close()
		f.wantResult("the next request, after the first fits", huge, nil)
		huge.Close()
		if got := a.Held(); got != unit {
			f.t.Errorf("Held = %d, want the %d bytes of the first request", got, unit)
		}
		running.Close()
		if got := a.Held(); got != 0 {
			f.t.Errorf("Held after Close = %d, want 0", got)
		}
	})
}

func TestLimitOverdraft(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a := f.holding("a", 70)
		f.grow(a, 1).LimitOverdraft()
		next := f.grow(a, 1)
		f.clock.Advance(OverdraftTime - 2*checkInterval)
		f.check()
		f.wantResult("before the limit", next, errWaiting)
		f.check()
		f.wantResult("after the limit", next, nil)
	})
}

func TestWaitsEnd(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		other, a, b := f.holding("other", 86), f.holding("a", 0), f.holding("b", 0)
		f.grow(other, 200)
		ctx, cancel := context.WithCancel(f.t.Context())
		canceled, closed, served := grow(ctx, a.Reserve(Requests), unit), f.grow(a, 1), f.grow(a, 1)
		lost := f.grow(b, 1)
		var called []string
		a.Reserve(Requests).GrowLater(unit, func() { called = append(called, "served") })
		b.Reserve(Requests).GrowLater(unit, func() { called = append(called, "lost") })
		cancel()
		f.wantResult("canceled", canceled, context.Canceled)
		closed.Close()
		f.wantResult("the reservation was closed", closed, ErrClosed)
		b.Close()
		f.wantResult("the account was closed", lost, ErrClosed)
		f.wantResult("on a closed account", f.grow(b, 1), ErrClosed)
		f.wantResult("before memory is free", served, errWaiting)
		other.Add(Requests, -40*unit)
		f.wantResult("after memory is free", served, nil)
		if !slices.Equal(called, []string{"served"}) || a.Held() != 2*unit {
			f.t.Errorf("got callbacks %q and Held = %d, want only \"served\" and %d", called, a.Held(), 2*unit)
		}
	})
}

func TestIdentifyAndClose(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a := f.Open("host", 100, nil)
		r := a.Reserve(Watches)
		r.Add(50)
		a.Identify("alice@host")
		a.Identify("bob@host")
		s := f.Stats()
		got, want := fmt.Sprint(s.ByClient, s.ByPurpose, a.NeedsIdentity()), "map[alice@host:150] [100 0 0 50] false"
		if got != want {
			f.t.Errorf("clients, purposes and NeedsIdentity = %s, want %s", got, want)
		}
		a.Close()
		a.Add(Requests, testTotal)
		r.Close()
		if got := f.Stats().ByClient; len(got) > 0 || f.IsTight() {
			f.t.Errorf("after Close: clients = %v and IsTight = %v, want none and false", got, f.IsTight())
		}
	})
}

func TestAnonymousConnectionsShareASmallPart(t *testing.T) {
	withBudget(t, Config{RequiresUser: func() bool { return true }}, func(f *fixture) {
		limit := int(anonymousBytes(testTotal))
		first, second, login := f.stalling("first", 0, 0), f.holding("second", 0), f.holding("third", 0)
		first.Add(Requests, limit)
		second.Add(Requests, 2*guaranteedBytes)
		login.Add(Requests, guaranteedBytes/2)
		want := func(when string, a *Account, want Pressure) {
			if got := a.Pressure(); got != want {
				f.t.Errorf("%s: Pressure = %v, want %v", when, got, want)
			}
		}
		want("an anonymous connection of another host", second, Wait)
		first.Add(Requests, limit)
		want("at twice the limit", second, Full)
		want("a small login", login, None)
		second.Identify("alice@second")
		want("after Identify", second, None)

		user := f.stalling("user", 0, 0)
		user.Identify("bob@user")
		user.Add(Requests, percentBytes(93))
		f.wantEvents("at 96%", "evict first", "evict user")
	})
}

func TestNilAllowsEverything(t *testing.T) {
	var b *Budget
	a := b.Open("host", 1, nil)
	defer a.Close()
	r := Reserve(NewContext(t.Context(), a), Requests)
	defer r.Close()
	a.Add(Requests, 1)
	r.Add(1)
	r.LimitOverdraft()
	err := errors.Join(b.AwaitConnection(t.Context()), r.Grow(t.Context(), 1))
	if allowed := a.TryGrow(Requests, 1) && r.TryGrow(1) && r.GrowLater(1, nil); !allowed || err != nil {
		t.Errorf("a nil budget: allowed = %v with error %v, want true and nil", allowed, err)
	}
}

// Requests that hold memory and wait for more all finish, whatever the others do. The bubble detects a deadlock.
func TestRandomRequests(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		accounts := make([]*Account, 8)
		for i := range accounts {
			accounts[i] = f.holding(fmt.Sprint(i%3), 0)
		}
		var requests sync.WaitGroup
		for seed := range uint64(32) {
			requests.Go(func() {
				rng := rand.New(rand.NewPCG(seed, 0))
				for range 200 {
					randomRequest(f, accounts[rng.IntN(len(accounts))], rng)
				}
			})
		}
		requests.Wait()
		if s := f.Stats(); s.ByPurpose != [purposes]int64{} || s.Waiting > 0 || s.Waits == 0 {
			f.t.Errorf("Stats at the end = %+v, want nothing held, no waiters, and some past waits", s)
		}
		for _, a := range accounts {
			if got := a.used.Load(); got != 0 {
				f.t.Errorf("an account uses %d bytes at the end, want 0", got)
			}
		}
	})
}

func randomRequest(f *fixture, a *Account, rng *rand.Rand) {
	if rng.IntN(20) == 0 {
		a = f.holding("short-lived", 0)
		go a.Close()
	}
	ctx, cancel := context.WithCancel(NewContext(f.t.Context(), a))
	defer cancel()
	for range 3 {
		r := Reserve(ctx, Purpose(1+rng.IntN(3)))
		defer r.Close()
		ctx = WithRequest(ctx, r)
		n := rng.IntN(testTotal) >> rng.IntN(12)
		switch rng.IntN(8) {
		case 0:
			go cancel()
		case 1:
			a.Identify(fmt.Sprint("user ", n%2))
		case 2:
			if a.TryGrow(Requests, n) {
				defer a.Add(Requests, -n)
			}
		}
		if r.Grow(ctx, n) != nil {
			return
		}
		r.Add(-rng.IntN(n + 1))
		f.checkInvariants()
		<-time.After(time.Duration(rng.IntN(3))) // virtual time, which lets the other requests run
	}
}

// BenchmarkSmallRequest measures the charges of a small call on each of several connections.
func BenchmarkSmallRequest(b *testing.B) {
	budget := New(Config{Total: testTotal, Clock: fakeclock.New(time.Unix(1e9, 0))})
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		a := budget.Open("host", 24<<10, nil)
		defer a.Close()
		for pb.Next() {
			if a.TryGrow(Requests, 8<<10) {
				a.Add(Requests, -8<<10)
			}
		}
	})
}
