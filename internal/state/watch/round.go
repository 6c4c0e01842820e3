package watch

// A round of the matcher takes whole revisions of one published batch. It finds the groups that
// want each event, and then queues one response for each watcher:
//
//	events   5/0   5/1   6/0   7/0          found         response
//	group A   x           x     x    ->     5/0 6/0 7/0   one body for all watchers of A
//	group B         x                ->     5/1           the event's own body
//	group C   x           x     x    ->     5/0 6/0 7/0   A's body
//
// Each watcher therefore costs one queued response, and events are processed once per group. Clients get the
// revisions of one batch together, as the store published them.

// These constants limit a round. They keep the time with Hub.mu held to a fraction of a millisecond, unless a
// single revision or group is larger.
const (
	// roundDeliveries limits queued responses (some 20 ns each) plus found events (some 50 ns).
	roundDeliveries = 4096
	// roundRevisions limits the revisions in a response, like maxResponseRevisions.
	roundRevisions = 1000
	// roundBytes limits the size of the events in a response, unless they all belong to one revision. Larger
	// responses save nothing, and a transport has to hold one response for each stream that does not read.
	roundBytes = 32 << 10
	// Once a round's cost reaches wideCost within one revision, each event goes to at most wideGroups
	// groups, and the other groups read the revision from history. This keeps overlapping ranges from
	// multiplying the cost of a large revision.
	wideCost, wideGroups = 256 << 10, 8
	// roundKeep is the largest buffer that is kept for the next round.
	roundKeep = 64 << 10
)

// round holds the matcher's buffers. They are kept between rounds to avoid allocation.
type round struct {
	prevs   prevReader
	upTo    int64 // revision that the round has reached
	bytes   int
	cost    int
	encoded int  // events that were encoded
	charged int  // what Hub.buffers counts for the round
	broken  bool // an event could not be encoded, so the round ends with this revision
	groups  []*group
	links   []link
	touched []chain // groups with events, in the order of their first event
	bodies  map[bodyKey]*joined
	parts   []*body
	full    []*watcher // watchers whose queue is full
	late    []*watcher // watchers that want only a part of the response
}

// chain is a linked list of the events found for a group. Links are identified by their index plus one, and
// 0 means no link.
type chain struct {
	group          *group
	first, last, n int32
	failedAt       int64 // revision of an event that could not be encoded, or 0
}

// link is one event of a chain.
type link struct {
	event *body
	main  int64
	next  int32
}

// bodyKey is enough to distinguish most chains. Chains with equal keys are compared with round.same.
type bodyKey struct {
	first, last *body
	n           int32
}

// joined is a response body built in this round, together with the chain that it was built from.
type joined struct {
	body  *body
	chain int32
}

// size returns how much memory the round's events use. A link also stands for the event's place in a response.
func (r *round) size() int { return r.bytes + r.encoded*bodyBytes + len(r.links)*2*eventBytes }

// chainOf returns the chain for g, creating it if necessary. The result is valid until the next call.
func (r *round) chainOf(g *group) *chain {
	if g.found == 0 {
		r.touched = append(r.touched, chain{group: g})
		g.found = int32(len(r.touched))
		r.cost += len(g.watchers)
	}
	return &r.touched[g.found-1]
}

// append adds an event to c.
func (r *round) append(c *chain, event *body, main int64) {
	r.links = append(r.links, link{event, main, 0})
	i := int32(len(r.links))
	if c.first == 0 {
		c.first = i
	} else {
		r.links[c.last-1].next = i
	}
	c.last = i
	c.n++
}

// fail truncates c just before the given revision.
func (r *round) fail(c *chain, main int64) {
	r.broken = true
	kept := chain{group: c.group, failedAt: main}
	for i := c.first; i != 0 && r.links[i-1].main < main; i = r.links[i-1].next {
		if kept.first == 0 {
			kept.first = i
		}
		kept.last = i
		kept.n++
	}
	if kept.last != 0 {
		r.links[kept.last-1].next = 0
	}
	*c = kept
}

// bodyOf returns the body of a chain. Groups with the same events share it.
func (r *round) bodyOf(c *chain) *body {
	first, last := r.links[c.first-1].event, r.links[c.last-1].event
	if c.n == 1 {
		return first
	}
	key := bodyKey{first, last, c.n}
	if known := r.bodies[key]; known != nil && r.same(known.chain, c.first) {
		return known.body
	}
	r.parts = r.parts[:0]
	for i := c.first; i != 0; i = r.links[i-1].next {
		r.parts = append(r.parts, r.links[i-1].event)
	}
	b := join(r.parts)
	if len(r.touched) > 1 {
		if r.bodies == nil {
			r.bodies = make(map[bodyKey]*joined)
		}
		r.bodies[key] = &joined{b, c.first}
	}
	return b
}

// same reports whether two chains of equal length have the same events.
func (r *round) same(a, b int32) bool {
	for a != 0 && b != 0 {
		if a == b {
			return true
		}
		if r.links[a-1].event != r.links[b-1].event {
			return false
		}
		a, b = r.links[a-1].next, r.links[b-1].next
	}
	return a == b
}

// rest returns the part of a chain that starts at the given revision, or 0 if there is none.
func (r *round) rest(first int32, main int64) int32 {
	i := first
	for i != 0 && r.links[i-1].main < main {
		i = r.links[i-1].next
	}
	return i
}

// bodyFrom returns a body for the part of a chain that starts at the given link.
func (r *round) bodyFrom(first int32) *body {
	r.parts = r.parts[:0]
	for i := first; i != 0; i = r.links[i-1].next {
		r.parts = append(r.parts, r.links[i-1].event)
	}
	return join(r.parts)
}

// reset clears the buffers.
func (r *round) reset() {
	for i := range r.touched {
		r.touched[i].group.found = 0
	}
	if cap(r.links) > roundKeep || cap(r.groups) > roundKeep || cap(r.touched) > roundKeep {
		r.groups, r.links, r.touched, r.parts = nil, nil, nil, nil
	}
	clear(r.groups)
	clear(r.links)
	clear(r.touched)
	clear(r.parts)
	clear(r.bodies)
	r.groups, r.links, r.touched, r.parts = r.groups[:0], r.links[:0], r.touched[:0], r.parts[:0]
	r.bytes, r.cost, r.encoded, r.broken = 0, 0, 0, false
	r.prevs.release()
}
