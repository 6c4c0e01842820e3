package admission

import (
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Config is the configuration of a Controller.
type Config struct {
	Fair         bool          // if false, no ticket waits, but limits still apply
	MaxQueueTime time.Duration // for writes; 0 means no bound. Reads wait until their deadline, as in etcd
	Processors   int
	HideKeys     bool // report rejections without their keys
	// Writes, if nonzero, fixes the window at this many writes and disables the reserve. It is meant for
	// simulations.
	Writes int64
	// WindowBytes, if nonzero, limits the size of the writes in the window, even if there is only one client.
	WindowBytes int64
	// OnContention is called by Tick with true when requests start to wait while several clients are active, and
	// with false ten seconds after that last happened. It must not block. May be nil.
	OnContention func(bool)
}

// The gates of a member.
const (
	writes = iota
	reads
	bulkReads
	gates
)

const (
	// The periods of the gates.
	writePeriod = 500 * time.Millisecond
	readPeriod  = 100 * time.Millisecond
	// outageAfter is how long the cluster may go without applying a write before we treat a backlog as an outage
	// rather than as overload. Queued writes do not expire during an outage.
	outageAfter = time.Second
)

// Controller admits the requests of one member. Its methods are safe for concurrent use and never block.
type Controller struct {
	cfg   Config
	rules atomic.Pointer[[]*Rule] // nil if there are no rules

	mu        sync.Mutex
	gates     [gates]gate
	window    window
	writers   several[*flow]
	users     several[*client]
	applied   time.Time // when the last write was applied
	resumed   time.Time // when writes last resumed after a pause of outageAfter
	contended time.Time // the last tick with contention; zero after OnContention(false)

	conns       map[net.Addr]*conn
	clients     map[string]*client
	swept       time.Time    // when idle connections were last dropped
	counted     [2]time.Time // when the periods of client.counts began
	totals      [lanes]LaneTotals
	strain      Strain
	notices     []Notice
	limitsError string
}

// several tracks whether more than one distinct value was seen within the last idleAfter.
type several[T comparable] struct {
	yes     bool
	last    T
	changed time.Time
}

func (s *several[T]) see(v T, now time.Time) {
	if v != s.last {
		var none T
		s.yes, s.last, s.changed = s.last != none, v, now
	}
}

func (s *several[T]) tick(now time.Time) { s.yes = s.yes && now.Sub(s.changed) < idleAfter }

// New returns a Controller without limits.
func New(cfg Config, now time.Time) *Controller {
	c := &Controller{cfg: cfg, conns: map[net.Addr]*conn{}, clients: map[string]*client{}, counted: [2]time.Time{now, now}}
	c.window.size = minWindow
	for i := range c.gates {
		c.gates[i].most = maxRunning
	}
	c.gates[writes].maxBytes = cfg.WindowBytes
	if cfg.Writes > 0 {
		c.gates[writes].most = cfg.Writes
	} else {
		c.gates[writes].reserve = int64(minWindow)
	}
	return c
}

// Queues reports whether requests from the given origin need tickets.
func (c *Controller) Queues(from Origin) bool { return c.cfg.Fair && from.Addr() != nil }

// Write submits the ticket of a write. If the start result is true, the caller must start the write. Otherwise the
// ticket is waiting or has already left the queue. The caller must later call Applied or Leave. The queue has no
// limit of its own, because the writes in it are charged to their clients' memory accounts.
func (c *Controller) Write(t *Ticket, from Origin, now time.Time) (start bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.state == left {
		return false
	}
	c.bindLocked(t, writes, from, now)
	t.cost = writeCost + time.Duration(t.Bytes)*writeByteCost + t.conn.applying
	t.weight = int64(t.cost)
	c.writers.see(t.flow, now)
	return c.enterLocked(t, now)
}

// Read submits the ticket for one step of a read. If the start result is true, the caller must start the step;
// otherwise the ticket waits. The caller must later call Leave.
func (c *Controller) Read(t *Ticket, from Origin, now time.Time) (start bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := reads
	if t.Lane == Bulk {
		at = bulkReads
	}
	c.bindLocked(t, at, from, now)
	t.cost, t.weight = readCost+time.Duration(t.Keys)*readKeyCost+time.Duration(t.Bytes)*readByteCost, 1
	return c.enterLocked(t, now)
}

func (c *Controller) bindLocked(t *Ticket, gate int, from Origin, now time.Time) {
	cn := c.connLocked(from)
	t.gate, t.conn, t.line, t.flow = &c.gates[gate], cn, &cn.lines[gate], &cn.client.flows[gate][t.Lane]
	c.users.see(cn.client, now)
}

// resizeLocked sets the window sizes. Small windows cost throughput, so they are large if there is only one client.
func (c *Controller) resizeLocked() {
	w, r, b := &c.gates[writes], &c.gates[reads], &c.gates[bulkReads]
	cpus := int64(max(c.cfg.Processors, 2))
	w.window, r.window, b.window = math.MaxInt64, 2*cpus, 2*cpus
	r.reserve, b.reserve = cpus, cpus/2
	if c.writers.yes {
		w.window = int64(c.window.size)
	}
	if c.users.yes {
		r.window, b.window = cpus, cpus/2
	}
}

func (c *Controller) enterLocked(t *Ticket, now time.Time) (start bool) {
	c.resizeLocked()
	t.conn.tickets++
	switch g := t.gate; {
	case g.tickets == 0 && g.hasCapacity():
	case g.fitsReserve(t):
		t.reserved = true
	default:
		t.state, t.since = waiting, now
		g.push(t)
		return false
	}
	c.startLocked(t, now)
	return true
}

func (c *Controller) startLocked(t *Ticket, now time.Time) {
	if t.gate == &c.gates[writes] && !t.reserved {
		c.window.started(time.Duration(t.gate.weight()))
	}
	t.gate.start(t, now)
	counts := &t.conn.client.counts[0]
	counts.started++
	counts.cost += t.cost
}

// Applied ends the ticket of a write. The took argument is how long the write took to apply. Call Dispatch after
// the batch.
func (c *Controller) Applied(t *Ticket, took time.Duration, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.applied) > outageAfter {
		c.resumed = now
	}
	c.applied = now
	if t.state == running {
		c.window.applied(t.since, now, c.writers.yes)
		// A single long duration usually means that the goroutine was paused, so its effect on the mean is capped.
		mean := &t.conn.applying
		*mean += (min(took, 2**mean+writeCost) - *mean) / 8
	}
	t.leave()
}

// Leave ends a ticket in any state, and may be called more than once. A ticket that has not started by then
// never will. Like Dispatch, Leave reports whether it started any writes.
func (c *Controller) Leave(t *Ticket, now time.Time) (wrote bool) {
	c.mu.Lock()
	ran := t.state == running
	t.leave()
	if !ran {
		c.mu.Unlock()
		return false
	}
	return c.dispatchAndUnlock(now, nil, t.gate)
}

// Dispatch starts the waiting writes that fit in the window. It reports whether it started any.
func (c *Controller) Dispatch(now time.Time) (wrote bool) {
	c.mu.Lock()
	return c.dispatchAndUnlock(now, nil, &c.gates[writes])
}

// LeaderChanged empties the write window, because the writes in flight may be lost. The next Dispatch or Tick
// refills it.
func (c *Controller) LeaderChanged(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gates[writes].nextPeriod(now)
	c.gates[writes].nextPeriod(now)
}

// failure is a pending call to Request.Reject.
type failure struct {
	request Request
	err     error
}

func (c *Controller) dispatchAndUnlock(now time.Time, failed []failure, at ...*gate) (wrote bool) {
	c.resizeLocked()
	for _, g := range at {
		for g.tickets > 0 && g.hasCapacity() {
			t := g.pop()
			c.waitedLocked(t, now)
			c.startLocked(t, now)
			if err := t.Request.Start(); err != nil {
				t.leave()
				failed = append(failed, failure{t.Request, err})
			}
			wrote = wrote || g == &c.gates[writes]
		}
	}
	c.mu.Unlock()
	for _, f := range failed {
		f.request.Reject(f.err)
	}
	return wrote
}

// Tick rejects writes that have waited too long and forgets idle clients. Call it about ten times a second.
// Like Dispatch, it reports whether it started any writes.
func (c *Controller) Tick(now time.Time) (wrote bool) {
	c.mu.Lock()
	c.writers.tick(now)
	c.users.tick(now)
	if was := !c.contended.IsZero(); c.contendedLocked(now) != was && c.cfg.OnContention != nil {
		defer c.cfg.OnContention(!was) // without the lock
	}
	c.forgetLocked(now)
	for i, period := range [gates]time.Duration{writePeriod, readPeriod, readPeriod} {
		if g := &c.gates[i]; now.Sub(g.began) >= period {
			g.nextPeriod(now)
		}
	}
	var failed []failure
	// Time spent waiting during an outage does not count. The request timeout ends such a wait, as in etcd.
	if now.Sub(c.applied) <= outageAfter && now.Sub(c.resumed) >= c.cfg.MaxQueueTime {
		failed = c.expireLocked(&c.gates[writes], failed, now)
	}
	return c.dispatchAndUnlock(now, failed, &c.gates[writes], &c.gates[reads], &c.gates[bulkReads])
}

// contendedLocked reports whether several clients had a backlog in the last idleAfter.
func (c *Controller) contendedLocked(now time.Time) bool {
	switch {
	case c.users.yes && c.gates[writes].tickets+c.gates[reads].tickets+c.gates[bulkReads].tickets > 0:
		c.contended = now
	case now.Sub(c.contended) >= idleAfter:
		c.contended = time.Time{}
	}
	return !c.contended.IsZero()
}

func (c *Controller) expireLocked(g *gate, failed []failure, now time.Time) []failure {
	if c.cfg.MaxQueueTime <= 0 {
		return failed
	}
	for _, t := range g.arrivedBy(now.Add(-c.cfg.MaxQueueTime)) {
		if !t.NoExpiry && t.Lane != Vital {
			c.waitedLocked(t, now)
			c.strain.NoteRejection(now)
			why := &Rejection{Timeout, fmt.Sprintf("waited %gs in the %v lane", c.cfg.MaxQueueTime.Seconds(), t.Lane)}
			failed = append(failed, failure{t.Request, c.rejectTicketLocked(t, why, now)})
		}
	}
	return failed
}

func (c *Controller) rejectTicketLocked(t *Ticket, why *Rejection, now time.Time) error {
	t.leave()
	return c.rejectLocked(t.conn.client, t.Lane, t.Request.Describe(), t.cost, why, now)
}
