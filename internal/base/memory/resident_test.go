package memory

import (
	"fmt"
	"testing"
)

// crowd opens n established connections from one host, each of which takes just under one percent of the budget.
func (f *fixture) crowd(first, n int) (last *Account) {
	for i := first; i < first+n; i++ {
		last = f.Open("crowd", percentBytes(1)-2*blockBytes, &owner{f: f, name: fmt.Sprint(i)})
		last.Identify("crowd")
		last.Add(Requests, blockBytes) // an open stream
	}
	return last
}

func TestSurgeDisplacesOnlyNewcomers(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		f.Open("other", 0, &owner{f: f, name: "other"}).Add(Responses, percentBytes(1))
		f.crowd(1, evictPercent-1)
		f.wantEvents("just below the line")
		f.crowd(evictPercent, 1)
		f.wantEvents("after one more connection", fmt.Sprint("evict ", evictPercent))
	})
}

func TestWatcherNextToIdleConnections(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		member := f.crowd(1, 91)
		if member.TryAddWatcher(1) || member.IsClientWithinShare(1) {
			t.Error("a client that holds 91% in small connections may add a watcher or keep waiting, want neither")
		}
		other := f.Open("other", 0, nil)
		if !other.TryAddWatcher(unit) {
			t.Error("a client within its share got no watcher at 91% of the budget, want one")
		}
		if other.TryAddWatcher(10 * unit) {
			t.Error("a client got a watcher beyond the whole budget, want none")
		}
	})
}

func TestWatchersGoOnWhereRequestsWait(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		member := f.crowd(1, 87)
		if !member.TryAddWatcher(1) {
			t.Error("a small connection got no watcher at 87% of the budget, want one")
		}
	})
	withBudget(t, Config{}, func(f *fixture) {
		a := f.Open("a", 0, nil)
		for a.TryAddWatcher(unit / 10) {
		}
		if got := a.Pressure(); got != Wait || a.Held() <= percent(f.Total(), waitPercent) {
			t.Errorf("watchers took %d of %d bytes and caused pressure %d, want more than %d%% and Wait",
				a.Held(), f.Total(), got, waitPercent)
		}
	})
}

func TestIdleConnectionCostsHalf(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a := f.Open("a", 0, nil)
		a.Add(Requests, blockBytes) // fits into the spare block
		if got, want := a.paid.Load(), int64(blockBytes/2); got != want {
			t.Errorf("the spare block takes %d bytes from the budget, want %d", got, want)
		}
	})
}

func TestPollingIsReported(t *testing.T) {
	withBudget(t, Config{}, func(f *fixture) {
		a := f.Open("a", 0, nil)
		for _, step := range []struct{ change, waiting int }{{1, 1}, {-1, 0}} {
			a.CountWaiting(step.change)
			if s := f.Stats(); s.Waiting != step.waiting || s.Waits != 1 {
				t.Errorf("after CountWaiting(%d): %d waiting and %d waits, want %d and 1",
					step.change, s.Waiting, s.Waits, step.waiting)
			}
		}
	})
}
