package admission

import (
	"container/list"
	"time"
)

// Request is the owner of a Ticket. If the ticket has to wait, the Controller later calls Start or Reject,
// unless the ticket leaves first.
type Request interface {
	// Start is called with the Controller's lock held. It must not block. If it returns an error, Reject is called
	// with that error.
	Start() error
	// Reject is called without the lock. It must not block.
	Reject(error)
	// Describe returns the kind and the key, for operators. The lock is held.
	Describe() string
}

// Ticket represents one write, or one step of a read. The caller sets the exported fields. The caller may reuse
// a ticket once it has started and left.
type Ticket struct {
	Request  Request
	Lane     Lane
	Bytes    int  // number of bytes written or copied
	Keys     int  // number of keys that a read locates
	NoExpiry bool // exempt from Config.MaxQueueTime, as all tickets in the vital lane are

	// Guarded by Controller.mu.
	state    ticketState
	reserved bool // whether the ticket runs on the gate's reserve
	cost     time.Duration
	weight   int64     // how much of the window the ticket takes: its cost for a write, 1 for a read
	since    time.Time // when the ticket entered its current state
	period   uint64    // the gate's period when the ticket started
	gate     *gate
	conn     *conn
	flow     *flow
	line     *line
	place    *list.Element // in line.tickets
}

type ticketState uint8

const (
	fresh ticketState = iota
	waiting
	running
	left
)

// maxRunning is how many tickets a window holds. Even with the reserve, it stays below the 5000 unapplied
// entries at which a member rejects all writes.
const maxRunning = 4096

// gate limits the total weight of running tickets. The last ticket to start may exceed the window, so that a
// ticket of any size fits into an empty gate.
//
// Only tickets that started in the current or the previous period count, so a ticket that never leaves cannot
// block the gate forever.
type gate struct {
	queue
	window   int64
	most     int64 // maximum number of tickets in the window
	maxBytes int64 // maximum size of the tickets in the window, or 0 for no limit
	reserve  int64 // extra weight for flows far below their share

	period uint64
	began  time.Time // when the period began
	loads  [2]load   // by period, modulo 2
}

type load struct{ tickets, weight, bytes, reserved int64 }

func (g *gate) weight() int64 { return g.loads[0].weight + g.loads[1].weight }

func (g *gate) hasCapacity() bool {
	return g.weight() < g.window && g.loads[0].tickets+g.loads[1].tickets < g.most &&
		(g.maxBytes == 0 || g.loads[0].bytes+g.loads[1].bytes < g.maxBytes)
}

// fitsReserve reports whether t may overtake the waiting tickets. That is allowed if t's flow stays below half of
// an equal share, or if t is the flow's only read.
func (g *gate) fitsReserve(t *Ticket) bool {
	share := max(g.weight()/int64(2*(g.flows()+1)), 1)
	return t.line.tickets.Len() == 0 && t.flow.lines.Len() == 0 && t.flow.running+t.weight <= share &&
		g.loads[0].reserved+g.loads[1].reserved+t.weight <= g.reserve
}

func (g *gate) start(t *Ticket, now time.Time) {
	t.state, t.since, t.period = running, now, g.period
	g.add(t, 1)
}

func (g *gate) add(t *Ticket, n int64) {
	t.flow.running += n * t.weight
	switch l := &g.loads[t.period%2]; {
	case t.period+1 < g.period: // the ticket is too old to count
	case t.reserved:
		l.reserved += n * t.weight
	default:
		l.tickets += n
		l.weight += n * t.weight
		l.bytes += n * int64(t.Bytes)
	}
}

func (g *gate) nextPeriod(now time.Time) {
	g.period++
	g.began, g.loads[g.period%2] = now, load{}
}

// leave ends a ticket in any state.
func (t *Ticket) leave() {
	switch t.state {
	case waiting:
		t.gate.remove(t)
		t.conn.tickets--
	case running:
		t.gate.add(t, -1)
		t.conn.tickets--
	}
	t.state = left
}
