package watch

// watcherState is the state of a watcher. The states are explained in docs/internals/flow-watch.md.
type watcherState uint8

const (
	fresh    watcherState = iota // being created
	synced                       // the matcher queues its events; in Hub.synced and Hub.matching
	unsynced                     // waits for a catch-up worker; in Hub.unsynced
	scanning                     // in a catch-up pass
	paused                       // waits for its queue to drain; in Hub.paused
	starved                      // waits for memory (see grant.go); in Hub.starved
	canceled                     // nothing is queued for it any more
)

// watcher is one watcher of a stream. There may be very many, so it takes only 128 bytes plus its
// keys.
type watcher struct {
	// These fields are set once, except that the keys field is cleared when the watcher is canceled.
	stream     *Stream
	id         int64
	keys       keySet
	progressAt int64 // lowest revision that a progress message for this watcher may report
	interest   interest
	fragment   bool
	notify     bool // wants periodic progress

	// Guarded by Hub.mu.
	state     watcherState
	slot      int32    // index in its group
	next      int64    // first revision whose events have not been queued or sent
	older     *watcher // previous watcher in the list for this watcher's state
	newer     *watcher
	group     *group     // in Hub.matching or in the set of its pass
	collector *collector // during a catch-up pass

	// Guarded by Stream.mu.
	pendingBytes   int    // size of the queued events, including shared bytes
	parkedSlot     int32  // index in Stream.parked, -1 when not parked
	lastQueued     uint16 // Stream.pushed when its last events were queued
	sentSinceTick  bool   // events were taken since the last progress tick
	progressQueued bool   // a progress message for it is queued
}

// watcherList is a linked list of watchers, oldest first. A watcher is in at most one list.
type watcherList struct {
	first, last *watcher
	n           int
}

func (l *watcherList) push(w *watcher) {
	w.older, w.newer = l.last, nil
	if l.last == nil {
		l.first = w
	} else {
		l.last.newer = w
	}
	l.last = w
	l.n++
}

func (l *watcherList) remove(w *watcher) {
	if w.older == nil {
		l.first = w.newer
	} else {
		w.older.newer = w.newer
	}
	if w.newer == nil {
		l.last = w.older
	} else {
		w.newer.older = w.older
	}
	w.older, w.newer = nil, nil
	l.n--
}

// The following methods are the state transitions. Each moves a watcher to the list, set or pass for its new
// state. Hub.mu must be held.

// leaveLocked removes w from the list and set of its state.
func (h *Hub) leaveLocked(w *watcher) {
	switch w.state {
	case synced:
		h.matching.remove(w)
		h.synced.remove(w)
	case unsynced:
		h.unsynced.remove(w)
	case paused:
		h.paused.remove(w)
	case starved:
		h.starved.remove(w)
	}
}

func (h *Hub) toSyncedLocked(w *watcher) {
	h.leaveLocked(w)
	h.setStateLocked(w, synced)
	h.synced.push(w)
	h.matching.add(w)
}

// toUnsyncedLocked makes w read history, starting at the given revision.
func (h *Hub) toUnsyncedLocked(w *watcher, next int64) {
	h.leaveLocked(w)
	h.setStateLocked(w, unsynced)
	w.next = next
	h.unsynced.push(w)
	h.unsyncedFilled.Signal()
}

// toPausedLocked pauses w, which its stream must already have parked.
func (h *Hub) toPausedLocked(w *watcher, next int64) {
	h.leaveLocked(w)
	h.setStateLocked(w, paused)
	w.next = next
	h.paused.push(w)
}

// toStarvedLocked makes w wait until there is memory for its next response.
func (h *Hub) toStarvedLocked(w *watcher) {
	h.leaveLocked(w)
	h.setStateLocked(w, starved)
	h.starved.push(w)
}

// toCanceledLocked cancels w, so that nothing more is queued for it. If w is in a pass, the pass discards
// the events that it has collected for w.
func (h *Hub) toCanceledLocked(w *watcher) {
	if w.state == canceled {
		return
	}
	if w.hasGrantLocked() && w.state != scanning { // otherwise the watcher's pass ends the grant
		w.stream.grant.reservation.Close()
		h.endGrantLocked(w.stream)
	}
	h.leaveLocked(w)
	h.setStateLocked(w, canceled)
	h.watchers.Add(-1)
	w.stream.unpark(w)
	w.stream.charge(-len(w.keys.key) - len(w.keys.end))
	if w.collector == nil { // otherwise the watcher's pass may still use the keys
		w.keys = keySet{}
	}
}

func (h *Hub) setStateLocked(w *watcher, to watcherState) {
	change := 0
	if slow(w.state) {
		change--
	}
	if slow(to) {
		change++
	}
	if change != 0 {
		h.slowWatchers.Add(int64(change))
		w.stream.slow += change
	}
	if to == canceled {
		w.stream.active--
	}
	w.state = to
}

// slow reports whether a watcher in state s reads history.
func slow(s watcherState) bool { return s == unsynced || s == scanning || s == paused || s == starved }

// resume makes paused watchers unsynced again. Their stream must already have unparked them.
func (h *Hub) resume(ws []*watcher) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range ws {
		if w.state == paused {
			h.toUnsyncedLocked(w, w.next)
		}
	}
}
