package admission

import (
	"container/heap"
	"container/list"
	"time"
)

// Lane is the priority of a request.
type Lane uint8

// The lanes, in order of decreasing priority.
const (
	Vital Lane = iota
	Normal
	Bulk
	lanes
)

func (l Lane) String() string { return [lanes]string{"vital", "normal", "bulk"}[l] }

// stride is inversely proportional to a lane's share. If all lanes have a backlog, the shares are 45%, 45% and 10%.
func (l Lane) stride() time.Duration { return [lanes]time.Duration{2, 2, 9}[l] }

// queue orders tickets by start-time fair queueing, first among lanes and then among the clients of a lane.
// Each lane and each client has a virtual time, which advances by the cost of the tickets served for it. The
// lane or client with the earliest virtual time goes next. An idle lane or client resumes at the virtual time
// of whichever was served last, so it cannot accumulate credit.
type queue struct {
	now   time.Duration // current virtual time for choosing among lanes
	lanes [lanes]struct {
		start   time.Duration // the lane's virtual start time
		now     time.Duration // current virtual time for choosing among the lane's flows
		flows   flowHeap
		tickets int
	}
	tickets int
}

// flow is one client in one lane of a gate.
type flow struct {
	start time.Duration // virtual start time
	index int           // position in the heap, valid while the flow has lines
	// lines holds each *line whose first ticket belongs to this flow. The lines are served round-robin.
	lines   list.List
	running int64 // weight of its tickets that have started and not left
}

// line holds the waiting tickets of one connection at one gate, in arrival order.
type line struct {
	tickets list.List
	place   *list.Element // in flow.lines
}

func (l *line) first() *Ticket { return l.tickets.Front().Value.(*Ticket) }

func (q *queue) push(t *Ticket) {
	t.place = t.line.tickets.PushBack(t)
	q.count(t, 1)
	if t.line.tickets.Len() == 1 {
		q.schedule(t)
	}
}

func (q *queue) count(t *Ticket, n int) {
	q.tickets += n
	q.lanes[t.Lane].tickets += n
	t.conn.client.queued += n
}

// schedule adds t's line to t's flow. The ticket t must be the first in its line.
func (q *queue) schedule(t *Ticket) {
	f, lane := t.flow, &q.lanes[t.Lane]
	t.line.place = f.lines.PushBack(t.line)
	if f.lines.Len() == 1 {
		lane.start, f.start = max(lane.start, q.now), max(f.start, lane.now)
		heap.Push(&lane.flows, f)
	}
}

func (q *queue) remove(t *Ticket) {
	wasFirst := t.line.first() == t
	t.line.tickets.Remove(t.place)
	q.count(t, -1)
	if !wasFirst {
		return
	}
	t.flow.lines.Remove(t.line.place)
	if t.flow.lines.Len() == 0 {
		heap.Remove(&q.lanes[t.Lane].flows, t.flow.index)
	}
	if t.line.tickets.Len() > 0 {
		q.schedule(t.line.first())
	}
}

// pop removes the next ticket. The queue must not be empty.
func (q *queue) pop() *Ticket {
	next := lanes
	for l := range lanes {
		if len(q.lanes[l].flows) > 0 && (next == lanes || q.lanes[l].start < q.lanes[next].start) {
			next = l
		}
	}
	lane := &q.lanes[next]
	f := lane.flows[0]
	t := f.lines.Front().Value.(*line).first()
	q.now, lane.now = lane.start, f.start
	lane.start += t.cost * next.stride()
	f.start += t.cost
	heap.Fix(&lane.flows, 0)
	q.remove(t)
	return t
}

// flows returns the number of flows that have waiting tickets.
func (q *queue) flows() int {
	return len(q.lanes[Vital].flows) + len(q.lanes[Normal].flows) + len(q.lanes[Bulk].flows)
}

// arrivedBy returns the waiting tickets that arrived at or before the given time.
func (q *queue) arrivedBy(at time.Time) (old []*Ticket) {
	for l := range lanes {
		for _, f := range q.lanes[l].flows {
			for ln := f.lines.Front(); ln != nil; ln = ln.Next() {
				for e := ln.Value.(*line).tickets.Front(); e != nil && !e.Value.(*Ticket).since.After(at); e = e.Next() {
					old = append(old, e.Value.(*Ticket))
				}
			}
		}
	}
	return old
}

// flowHeap implements heap.Interface. The earliest flow is first.
type flowHeap []*flow

func (h flowHeap) Len() int           { return len(h) }
func (h flowHeap) Less(i, j int) bool { return h[i].start < h[j].start }

func (h flowHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *flowHeap) Push(x any) {
	f := x.(*flow)
	f.index = len(*h)
	*h = append(*h, f)
}

func (h *flowHeap) Pop() any {
	last := len(*h) - 1
	f := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return f
}
