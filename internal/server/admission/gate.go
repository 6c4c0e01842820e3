package admission

import (
	"container/list"
	"time"
)

// Request is the owner of a Ticket. If the ticket has to wait, Start or Refuse follows, unless it
// leaves before.
type Request interface {
	// Start is called with the Controller's lock held. It must not block. After an error Refuse is
	// called with it.
	Start() error
	// Refuse is called without the lock. It must not block.
	Refuse(error)
	// Describe returns the kind and the key, for operators. The lock is held.
	Describe() string
}

// Ticket is one write, or one step of a read. The caller sets the exported fields. It may overwrite
// a ticket that has started and left.
type Ticket struct {
	Request  Request
	Lane     Lane
	Bytes    int  // written or copied
	Keys     int  // that a read locates
	NoExpiry bool // Config.MaxQueueTime does not apply. It never does in the vital lane

	// Guarded by Controller.mu.
	state    ticketState
	reserved bool // it runs on the reserve
	cost     time.Duration
	weight   int64     // in the window: the cost of a write, 1 for a read
	since    time.Time // of the state
	period   uint64    // of the gate, when it started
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

// maxRunning is how many tickets a window holds. With the reserve it is below the 5000 unapplied
// entries at which a member refuses all writes.
const maxRunning = 4096

// gate limits the weight of the tickets that run. The last one may exceed the window, so any ticket
// fits into an empty one.
//
// Only tickets that started in this period or the one before count. So a ticket that never leaves
// cannot close the gate.
type gate struct {
	queue
	window  int64
	most    int64 // tickets in the window
	reserve int64 // in addition, for flows far below their share

	period uint64
	began  time.Time // the period
	loads  [2]load   // by period, modulo 2
}

type load struct{ tickets, weight, reserved int64 }

func (g *gate) weight() int64 { return g.loads[0].weight + g.loads[1].weight }

func (g *gate) hasRoom() bool {
	return g.weight() < g.window && g.loads[0].tickets+g.loads[1].tickets < g.most
}

// fitsReserve reports whether t may pass those that wait: its flow stays below half of an equal
// share, or this is its only read.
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
	case t.period+1 < g.period: // it no longer counts
	case t.reserved:
		l.reserved += n * t.weight
	default:
		l.tickets += n
		l.weight += n * t.weight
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
