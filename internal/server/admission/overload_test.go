package admission

import (
	"testing"
	"time"

	"keelson/internal/telemetry/traffic"
)

// readFor makes a client send more reads than can run at once, each of which takes the given time, until all have
// finished. It returns the time at the end.
func readFor(c *Controller, from Origin, reads int, each time.Duration, now time.Time) time.Time {
	all := make([]*request, reads)
	for i := range all {
		r := &request{}
		r.Ticket = Ticket{Request: r, Lane: Normal}
		r.started = c.Read(&r.Ticket, from, now)
		all[i] = r
	}
	for _, r := range all {
		now = now.Add(each)
		c.Leave(&r.Ticket, now)
	}
	return now
}

func TestOverload(t *testing.T) {
	c, modest, greedy, now := newController(), connect(1), connect(2), epoch
	wantNone := func(when string) {
		t.Helper()
		if o, ok := c.Overload(now); ok {
			t.Errorf("Overload %s = %+v, want none", when, o)
		}
	}
	for range 1000 {
		now = readFor(c, modest, 20, time.Millisecond, now)
	}
	wantNone("after many short waits")
	now = readFor(c, modest, 500, time.Millisecond, now)
	wantNone("after one burst")

	for range 5 {
		now = readFor(c, greedy, 1000, time.Millisecond, now)
	}
	want := Overload{Client: traffic.ClientName("", greedy.Peer)}
	if got, ok := c.Overload(now); !ok || got != want {
		t.Errorf("Overload after a lasting backlog = %+v, %v; want %+v", got, ok, want)
	}
	now = now.Add(overloadMemory)
	wantNone("after the backlog has ended")
}

func TestOutageIsNoOverload(t *testing.T) {
	c, from := newController(), connect(1)
	for range 10 * maxRunning {
		c.put(from, 1)
	}
	for elapsed := time.Duration(0); elapsed < 6*time.Second; elapsed += 100 * time.Millisecond {
		c.Tick(epoch.Add(elapsed))
	}
	if o, ok := c.Overload(epoch.Add(6 * time.Second)); ok {
		t.Errorf("Overload while no write is applied = %+v, want none", o)
	}
}
