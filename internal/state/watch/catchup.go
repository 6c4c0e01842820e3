package watch

import (
	"errors"
	"slices"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// These constants limit a catch-up pass to about ten milliseconds and a few MiB, so that a watcher with a long
// history does not delay other watchers, and clients receive events while the rest is being read.
const (
	passWatchers  = 512      // watchers served together
	passLookAhead = 4096     // unsynced watchers examined for a pass
	passWindow    = 10_000   // maximum distance from the first watcher, in revisions
	passEvents    = 10_000   // events read
	passMatches   = 64 << 10 // events found, counted per watcher
	passBytes     = 16 << 20 // memory for the events, counting shared bytes once; see Hub.passLimit

	// A revision is always read as a whole. At most passWide collectors of a pass may receive more than
	// wideEvents events from one revision; the others receive that revision in a later pass.
	passWide, wideEvents = 8, 4096

	// maxResponseRevisions limits the distinct revisions in one catch-up response.
	maxResponseRevisions = 1000

	// gapRevisions and gapEvents limit how much a pass reads with Hub.mu held in order to catch up with the
	// matcher. Reading this much takes about a millisecond.
	gapRevisions = 256
	gapEvents    = 1024
)

// pass is one scan of history for several watchers, by one worker.
type pass struct {
	hub        *Hub
	view       SourceView
	local      bool // whether the view came from Config.LocalSource
	collectors []*collector
	set        matchSet
	open       int // collectors that are not full
	byWanted   map[wanted]*collector
	chunk      int    // bytes that fill a collector
	grant      *grant // if set, the pass serves only this grant's watcher

	events  int // events read by the current scan
	limit   int // maximum number of events for the current scan
	matches int
	wide    int // collectors with more than wideEvents events from one revision

	bytes    int // memory used by the collected events
	maxBytes int // the pass ends with the revision that reaches this size
	charged  int // what Hub.buffers counts for the pass
	// measuring is set once there is no memory for the revision being read. The pass then only finds out how much
	// each collector needs for that revision, and ends.
	measuring bool

	// These fields describe the revision being read. The main field is 0 between scans.
	main    int64
	touched []*collector
	hits    []*group
	stopped []*watcher // watchers stopped by the current event, but still in the match set
	last    *collector // the most recently queued collector
}

// collector collects the next response for one watcher, starting at the revision in its next field. Once the
// collector is full, that field holds the revision at which the following response starts.
type collector struct {
	w         *watcher
	source    *collector // the collector that does the work: this collector, or an earlier, equivalent collector
	next      int64
	found     []*body // the collected events, one per body
	body      *body   // all collected events joined together; set when they are queued
	bytes     int
	revisions int
	whole     int  // number of collected events whose revision is complete
	partial   int  // number of events found in the revision being read
	needs     int  // memory for the next revision if it had to be measured, otherwise 0
	unpaid    bool // nobody can pay for the body
	full      bool
	err       error // why the watcher's next event cannot be read; if set, the full field is also set
}

// catchUp is the main loop of a catch-up worker.
func (h *Hub) catchUp() {
	for {
		p := h.nextPass()
		if p == nil {
			return
		}
		if len(p.collectors) == 0 {
			continue
		}
		from := p.collectors[0].next
		for _, l := range p.collectors {
			from = min(from, l.next)
		}
		to := p.view.Revision()
		end, err := p.scan(from, to, passEvents)
		h.finishPass(p, end, err)
	}
}

// nextPass waits for unsynced watchers and returns a pass for some of them, or nil if the hub is closed.
// The pass holds a view unless it is empty.
func (h *Hub) nextPass() *pass {
	h.mu.Lock()
	defer h.unlock()
	for h.unsynced.n == 0 && !h.closed {
		h.unsyncedFilled.Wait()
	}
	if h.closed {
		return nil
	}
	p := &pass{hub: h, view: h.cfg.Source(), byWanted: map[wanted]*collector{}}
	h.refreshLimitsLocked()
	p.chunk, p.maxBytes = h.limits.watcher/2, h.passLimit()
	if h.cfg.Memory.IsTight() {
		p.chunk = min(p.chunk, largeBytes) // small responses are more likely to be paid for without waiting
	}
	compacted := max(h.compacted, p.view.CompactRevision())
	h.fillLocked(p, compacted)
	if h.unsynced.n > 0 {
		h.unsyncedFilled.Signal()
	}
	if len(p.collectors) == 0 {
		p.view.Release()
		p.view = nil
	}
	return p
}

// fillLocked moves unsynced watchers into p. It takes the watcher that has waited longest, along with other
// watchers near the same revision.
func (h *Hub) fillLocked(p *pass, compacted int64) {
	first := h.unsynced.first.next
	looked := 0
	for w := h.unsynced.first; w != nil && len(p.collectors) < passWatchers && looked < passLookAhead; looked++ {
		following := w.newer
		switch {
		case w.next < compacted:
			h.cancelCompactedLocked(w, compacted)
		case w.hasGrantLocked() && len(p.collectors) == 0:
			p.grant, p.maxBytes = w.stream.grant, w.stream.grant.bytes
			p.add(w)
			return
		case w.hasGrantLocked(): // it needs a pass of its own
		case w.next > first+passWindow || w.next < first-passWindow:
		case h.parkIfBlockedLocked(w):
			h.toPausedLocked(w, w.next)
		default:
			p.add(w)
		}
		w = following
	}
}

// parkIfBlockedLocked parks w if its queue is full or its stream is waiting for a grant, and reports whether it did.
func (h *Hub) parkIfBlockedLocked(w *watcher) bool {
	w.stream.mu.Lock()
	defer w.stream.mu.Unlock()
	if w.stream.grant == nil && !w.stream.isFullLocked(w) {
		return false
	}
	w.stream.parkLocked(w)
	return true
}

func (p *pass) add(w *watcher) {
	p.hub.leaveLocked(w)
	p.hub.setStateLocked(w, scanning)
	key := wanted{w.keys, w.interest, w.next}
	l := &collector{w: w, next: w.next, source: p.byWanted[key]}
	w.collector = l
	p.collectors = append(p.collectors, l)
	if l.source == nil {
		l.source, p.byWanted[key] = l, l
		p.set.add(w)
		p.open++
	}
}

// wanted is a map key that is equal for watchers that get the same response.
type wanted struct {
	keys     keySet
	interest interest
	next     int64
}

// scan collects the events of whole revisions in [from, to] until a limit is reached. It returns the
// first revision that it did not read. After an error, this is the revision that could not be read, and
// none of that revision's events are collected.
func (p *pass) scan(from, to int64, limit int) (end int64, err error) {
	p.events, p.limit, p.main = 0, limit, 0
	end = to + 1
	err = p.view.Scan(from, to, func(ev base.Event) bool {
		if ev.Rev.Main != p.main {
			p.endRevision()
			if p.isDone() {
				end = ev.Rev.Main
				return false
			}
			p.main = ev.Rev.Main
		}
		p.match(&ev)
		return true
	})
	if err != nil {
		for _, l := range p.touched {
			l.abandonRevision()
		}
		p.touched = p.touched[:0]
		return max(from, p.main), err
	}
	p.endRevision()
	return end, nil
}

func (p *pass) isDone() bool {
	if p.open == 0 || p.events >= p.limit || p.matches >= passMatches || p.bytes >= p.maxBytes || p.measuring {
		return true
	}
	select {
	case <-p.hub.done:
		return true
	default:
		return false
	}
}

// match adds ev to the collectors that want it.
func (p *pass) match(ev *base.Event) {
	p.events++
	if !p.measuring {
		p.charge()
	}
	var shared sharedEvent
	prevs := prevReader{view: p.view}
	p.hits = p.set.appendMatches(p.hits[:0], ev.Key)
	for _, g := range p.hits {
		if !g.interest.wants(ev) {
			continue
		}
		for _, w := range g.watchers {
			l := w.collector
			if l.full || ev.Rev.Main < l.next {
				continue
			}
			if l.partial == wideEvents {
				p.wide++
				if p.wide > passWide {
					p.stop(l)
					continue
				}
			}
			e, err := shared.forInterest(g.interest, ev, &prevs)
			if err != nil { // the error concerns only watchers that want the previous value
				p.stop(l)
				if !p.local {
					l.err = err
				}
				continue
			}
			p.collect(l, e)
		}
	}
	if bytes := shared.bytes(); bytes > 0 && !p.measuring {
		p.bytes += bodyBytes + bytes
	}
	for _, w := range p.stopped {
		p.set.remove(w)
	}
	p.stopped = p.stopped[:0]
}

// collect adds an event of the current revision to a collector.
func (p *pass) collect(l *collector, event *body) {
	if l.partial == 0 {
		p.touched = append(p.touched, l)
	}
	l.partial++
	p.matches++
	if p.measuring {
		l.needs += event.size()
		return
	}
	l.found = append(l.found, event)
	l.bytes += responseBytes + event.bytes
	p.bytes += eventBytes
}

// charge pays for the collected events before another is read. Up to the limit of a pass it does so whatever
// the pressure, so that history can always be read. If there is no memory beyond that, it drops the current revision
// and starts measuring.
func (p *pass) charge() {
	h := p.hub
	more := p.bytes - p.charged
	if p.grant != nil {
		more -= p.grant.bytes
	}
	if more < poolStep {
		return
	}
	if p.charged+more <= h.passLimit() {
		h.buffers.add(more)
		p.charged += more
		return
	}
	paid := h.buffers.tryAdd(more)
	if paid {
		p.charged += more
		return
	}
	p.measuring = true
	for _, l := range p.touched {
		l.needs = sizeOf(l.found[l.whole:])
		l.rollBack()
	}
}

// sizeOf returns how much memory a pass needs to collect the given events for one watcher.
func sizeOf(events []*body) (bytes int) {
	for _, e := range events {
		bytes += e.size()
	}
	return bytes
}

// stop ends a collector's response just before the current revision.
func (p *pass) stop(l *collector) {
	l.abandonRevision()
	l.full, l.next = true, p.main
	p.open--
	p.stopped = append(p.stopped, l.w)
}

// endRevision completes the current revision, and closes the collectors that are full.
func (p *pass) endRevision() {
	for _, l := range p.touched {
		if l.full { // failed in this revision
			continue
		}
		l.partial = 0
		if p.measuring {
			l.full, l.next = true, p.main
			p.open--
			continue
		}
		l.whole = len(l.found)
		l.revisions++
		if l.revisions >= maxResponseRevisions || l.bytes >= p.chunk {
			l.full = true
			l.next = p.main + 1
			p.open--
		}
	}
	p.touched = p.touched[:0]
}

// abandonRevision forgets the incomplete revision.
func (l *collector) abandonRevision() {
	l.rollBack()
	l.partial, l.needs = 0, 0
}

// rollBack removes the events of the incomplete revision.
func (l *collector) rollBack() {
	for _, e := range l.found[l.whole:] {
		l.bytes -= responseBytes + e.bytes
	}
	clear(l.found[l.whole:])
	l.found = l.found[:l.whole]
}

// finishPass queues the collected events and sets each watcher's new state. The end argument is the first
// revision that was not read. See docs/internals/flow-watch.md for why no event is lost or repeated.
func (h *Hub) finishPass(p *pass, end int64, err error) {
	h.mu.Lock()
	defer h.unlock()
	header := p.view.Revision()
	if err == nil && end == header+1 && end <= h.matched && h.matched-end < gapRevisions && p.open > 0 && !p.measuring {
		p.view.Release()
		p.view, p.local = h.cfg.LocalSource(), true
		header = p.view.Revision()
		end, _ = p.scan(end, h.matched, gapEvents) // the next pass repeats a read that failed
	}
	compacted := max(h.compacted, p.view.CompactRevision())
	p.view.Release()
	h.buffers.add(-p.charged) // the events are charged again as they are queued
	if p.grant != nil {
		h.endGrantLocked(p.grant.w.stream)
	}

	for _, l := range p.collectors {
		l.next, l.full, l.err = l.source.next, l.source.full, l.source.err
	}
	for _, l := range p.collectors {
		l.w.collector, l.w.group = nil, nil
		if l.w.state != scanning {
			l.w.keys = keySet{}
			continue
		}
		needs := p.queue(l.w, l.source, header)
		if needs > 0 {
			l.err = nil
			h.starveLocked(l.w, needs)
			continue
		}
		if !l.full && l.next <= end { // if l.next > end, the pass stopped before reaching this watcher
			l.next, l.err = end, err
		}
		h.placeLocked(l, compacted)
	}
	if p.grant != nil { // no response has taken it over
		p.grant.reservation.Close()
	}
	h.logUnreadable(p, end)
}

// placeLocked sets the state of a watcher after a pass.
func (h *Hub) placeLocked(l *collector, compacted int64) {
	w := l.w
	w.next = l.next
	switch {
	case l.err != nil && w.next < compacted && errors.Is(l.err, errs.ErrCompacted):
		h.cancelCompactedLocked(w, compacted)
		l.err = nil
	case l.err != nil:
		h.failLocked(w, l.err)
	case w.next > h.matched:
		h.toSyncedLocked(w)
	case h.parkIfBlockedLocked(w):
		h.toPausedLocked(w, w.next)
	default:
		h.toUnsyncedLocked(w, w.next)
	}
}

// logUnreadable logs one line for all watchers whose history cannot be read.
func (h *Hub) logUnreadable(p *pass, end int64) {
	var err error
	failed := 0
	for _, l := range p.collectors {
		if l.err != nil {
			err = l.err
			failed++
		}
	}
	if failed > 0 {
		h.cfg.Logger.Error("history cannot be read; canceling the watchers that need it",
			zap.Int64("up-to-revision", end), zap.Int("watchers", failed), zap.Error(err))
	}
}

// queue queues the collected events as one response. Watchers with the same events share the response, which
// happens when they lose their connection together. If there is no memory for the watcher's next response, it returns
// how much is needed.
func (p *pass) queue(w *watcher, l *collector, header int64) (needs int) {
	if len(l.found) == 0 {
		return l.needs
	}
	s := w.stream
	switch {
	case l.body != nil:
	case p.last != nil && slices.Equal(p.last.found, l.found):
		l.body = p.last.body
	default:
		l.body = join(l.found)
	}
	p.last = l
	if p.grant != nil {
		p.hub.holdGranted(l.body, p.grant)
		p.grant = nil
	} else {
		held := p.hold(w, l)
		if !held {
			return sizeOf(l.found)
		}
	}
	p.hub.queuedEvents.Add(uint64(len(l.found)))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pushEventsLocked(w, l.body, header)
	return 0
}

// hold adds w's reference to the collector's body, like Hub.hold. All the watchers that use the collector may share
// the cost if w cannot pay alone.
func (p *pass) hold(w *watcher, l *collector) bool {
	held := p.hub.hold(l.body, w)
	if held || l.unpaid {
		return held
	}
	var receivers []*watcher
	for _, other := range p.collectors {
		if other.source == l && other.w.state == scanning {
			receivers = append(receivers, other.w)
		}
	}
	held = p.hub.hold(l.body, receivers...)
	if held {
		p.hub.drop(l.body, int32(len(receivers)-1)) // the others add their references when they get their turn
	}
	l.unpaid = !held
	return held
}
