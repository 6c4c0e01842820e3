package admission

import (
	"errors"
	"slices"
	"testing"
	"time"

	"keelson/internal/base"
)

// request is a Request that records whether it was started or rejected.
type request struct {
	Ticket
	started         bool
	fail, rejection error
}

func (r *request) Start() error     { r.started = r.fail == nil; return r.fail }
func (r *request) Reject(err error) { r.rejection = err }
func (r *request) Describe() string { return "Put k" }

func newController() *Controller {
	c := New(Config{Fair: true, MaxQueueTime: 5 * time.Second, Processors: 2}, epoch)
	c.Tick(epoch)
	return c
}

func (c *Controller) put(from Origin, bytes int) *request {
	r := &request{}
	r.Ticket = Ticket{Request: r, Lane: Normal, Bytes: bytes}
	r.started = c.Write(&r.Ticket, from, epoch)
	return r
}

func (c *Controller) list(from Origin, lane Lane) *request {
	r := &request{}
	r.Ticket = Ticket{Request: r, Lane: lane}
	r.started = c.Read(&r.Ticket, from, epoch)
	return r
}

// fill submits puts until a put has to wait. It returns the waiting put and the number of puts that started.
func (c *Controller) fill(from Origin) (*request, int) {
	for n := 0; ; n++ {
		if r := c.put(from, 100); !r.started {
			return r, n
		}
	}
}

func isRejection(err error, want Reason) bool {
	why, ok := errors.AsType[*Rejection](err)
	return ok && why.Reason == want
}

func TestNoAllocationWithoutBacklog(t *testing.T) {
	c, r, clients := newController(), &request{}, []Origin{connect(1), connect(2)}
	if n := testing.AllocsPerRun(100, func() {
		for _, from := range clients {
			r.Ticket = Ticket{Request: r, Lane: c.LaneOf(from, base.KeyRange{}, Normal), Bytes: 2 << 20}
			if !c.Write(&r.Ticket, from, epoch) {
				t.Fatal("Write queued the request, want it to start at once")
			}
			c.Applied(&r.Ticket, time.Microsecond, epoch)
			c.Dispatch(epoch)
		}
	}); n > 0 {
		t.Errorf("got %v allocations per write, want 0", n)
	}
}

func BenchmarkWriteWithoutBacklog(b *testing.B) {
	c, r, from := newController(), &request{}, connect(1)
	for b.Loop() {
		r.Ticket = Ticket{Request: r, Lane: Normal, Bytes: 300}
		c.Write(&r.Ticket, from, epoch)
		c.Applied(&r.Ticket, time.Microsecond, epoch.Add(time.Millisecond))
	}
}

func TestLostWritesLeaveTheWindow(t *testing.T) {
	for name, event := range map[string]func(*Controller){
		"time":       func(c *Controller) { c.Tick(epoch.Add(writePeriod)); c.Tick(epoch.Add(2 * writePeriod)) },
		"new leader": func(c *Controller) { c.LeaderChanged(epoch); c.Dispatch(epoch) },
	} {
		c, from := newController(), connect(1)
		lost := c.put(from, 1)
		gone, n := c.fill(from)
		failing, last := c.put(from, 1), c.put(from, 1)
		failing.fail = errors.New("stopped")
		c.Leave(&gone.Ticket, epoch)
		event(c)
		if n+1 != maxRunning || gone.started || !errors.Is(failing.rejection, failing.fail) || !last.started {
			t.Errorf("%s: got %d running, gone started = %v, error %v, last started = %v; want %d, false, %v, true",
				name, n, gone.started, failing.rejection, last.started, maxRunning-1, failing.fail)
		}
		c.Leave(&lost.Ticket, epoch)
		if c.gates[writes].weight() != last.weight {
			t.Errorf("%s: weight in the window = %d, want %d", name, c.gates[writes].weight(), last.weight)
		}
	}
}

func TestRejectionsAreReported(t *testing.T) {
	c, from := newController(), connect(1)
	c.fill(from)
	for i := range 2 {
		now := epoch.Add(time.Duration(i) * time.Millisecond)
		c.rejectTicketLocked(&c.put(from, 1).Ticket, &Rejection{Timeout, "waited"}, now)
		c.cfg.HideKeys = true
	}
	first := c.Report(epoch).Clients[0]
	if n := c.TakeNotices(); first.Name != "10.0.0.1" || first.Refused != 2 || first.Queued != 1 || len(n) != 1 ||
		first.Refusals[0].Request != "Put" || first.Refusals[1].Request != "Put k" {
		t.Errorf("got report %v and notices %v, want 10.0.0.1 with 2 rejected writes, 1 queued write and 1 notice",
			first, n)
	}
}

func TestWindowBytes(t *testing.T) {
	c, from := New(Config{Fair: true, WindowBytes: 4 << 20}, epoch), connect(1)
	var all []*request
	for i := range 300 {
		r := c.put(from, 1<<20)
		if r.started != (i < 4) || r.rejection != nil {
			t.Fatalf("write %d: started = %v with error %v, want 4 writes to start and the others to wait",
				i, r.started, r.rejection)
		}
		all = append(all, r)
	}
	c.Applied(&all[0].Ticket, 0, epoch)
	c.Dispatch(epoch)
	if !all[4].started || all[5].started {
		t.Errorf("after one write was applied, the next two started = %v, %v, want true, false",
			all[4].started, all[5].started)
	}
	if !c.put(connect(2), 100).started {
		t.Error("another client's small write waits, want it to start")
	}
}

func TestSlowApplyingRaisesTheCost(t *testing.T) {
	c, from := newController(), connect(1)
	for i := range 100 {
		r := c.put(from, 0)
		if i == 1 && r.cost > 2*writeCost || i == 99 && r.cost < 900*time.Microsecond {
			t.Errorf("cost of write %d = %v, want at most %v for write 1 and at least 900µs for write 99",
				i, r.cost, 2*writeCost)
		}
		c.Applied(&r.Ticket, time.Millisecond, epoch)
	}
}

func TestReadSlots(t *testing.T) {
	c, a := newController(), connect(1)
	for i := range 5 {
		if c.list(a, Bulk).started != (i < 4) {
			t.Fatal("a single client must have two slots for each CPU")
		}
	}
	c = newController()
	c.put(connect(2), 1)
	first, second, third, late := c.list(a, Bulk), c.list(a, Bulk), c.list(a, Bulk), c.list(a, Bulk)
	if !first.started || second.started || !c.list(a, Normal).started || !c.list(connect(2), Bulk).started {
		t.Fatal("a bulk read must delay the next of its client, and no other")
	}
	c.Leave(&first.Ticket, epoch)
	if !second.started || third.started {
		t.Fatal("a slot must pass to one read")
	}
	c.Tick(epoch.Add(5 * time.Second))
	if third.rejection != nil || late.rejection != nil {
		t.Errorf("reads that waited for 5s: got %v and %v, want them to keep waiting", third.rejection, late.rejection)
	}
	c.Tick(epoch.Add(6 * time.Second))
	if !third.started {
		t.Error("a slot that is held for long still counts")
	}
}

func TestClientsAreBoundedAndForgotten(t *testing.T) {
	c := newController()
	for host := range 3 * maxClients {
		c.Leave(&c.put(connect(host), 1).Ticket, epoch)
	}
	if len(c.clients) != maxClients+sharedClients {
		t.Errorf("%d clients are tracked, want %d", len(c.clients), maxClients+sharedClients)
	}
	c.put(connect(1), 1) // stays in flight
	c.Tick(epoch.Add(countPeriod))
	c.Tick(epoch.Add(2 * countPeriod))
	if len(c.clients) != 1 || len(c.conns) != 1 || c.writers.yes {
		t.Errorf("%d clients and %d connections are left, want 1 of each", len(c.clients), len(c.conns))
	}
}

func TestWritesExpireOnlyUnderOverload(t *testing.T) {
	for name, appliedAt := range map[string][]int{
		"overload": {0, 1, 2, 3, 4, 5}, "outage": nil, "outage has third": {0, 1}, "outage has ended": {0, 5},
	} {
		c, from, vital := newController(), connect(1), &request{}
		normal, _ := c.fill(from)
		vital.Ticket = Ticket{Request: vital, Lane: Vital}
		vital.started = c.Write(&vital.Ticket, from, epoch)
		for _, second := range appliedAt {
			c.Applied(&Ticket{}, 0, epoch.Add(time.Duration(second)*time.Second))
		}
		c.Tick(epoch.Add(5 * time.Second))
		if isRejection(normal.rejection, Timeout) != (name == "overload") || vital.rejection != nil {
			t.Errorf("%s: normal write: %v, vital write: %v; want only the normal one to expire, under overload",
				name, normal.rejection, vital.rejection)
		}
	}
}

func TestContention(t *testing.T) {
	c, calls := newController(), []bool{}
	c.cfg.OnContention = func(on bool) { calls = append(calls, on) }
	tick := func(after time.Duration, want ...bool) {
		t.Helper()
		c.Tick(epoch.Add(after))
		if !slices.Equal(calls, want) {
			t.Fatalf("calls %v, want %v", calls, want)
		}
	}
	waits, _ := c.fill(connect(1))
	tick(0) // a single client
	c.list(connect(2), Normal)
	tick(0, true)
	c.Leave(&waits.Ticket, epoch)
	tick(idleAfter-1, true)
	tick(idleAfter, true, false)
}
