package watch

import (
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
)

// Reasons for rejecting a create request. Clients receive them as cancel_reason.
const (
	reasonEmptyRange  = "mvcc: watcher range is empty"
	reasonDuplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
)

// noWatchID is the watch ID used in responses that do not belong to any watcher, and in progress messages
// that apply to a whole stream.
const noWatchID = -1

// CreateRequest is a WatchCreateRequest.
type CreateRequest struct {
	base.KeyRange        // an empty Key means the byte 0x00
	StartRev       int64 // first revision to deliver; 0 means the next revision
	WatchID        int64 // 0 lets the stream choose an ID
	ProgressNotify bool
	NoPut          bool
	NoDelete       bool
	PrevKV         bool
	Fragment       bool
}

// Stream is the server side of one gRPC Watch stream: its watchers and the queue of responses. One
// goroutine at a time calls Create, Reject, Cancel and Progress, in the order of the requests. One
// goroutine at a time takes responses, with Next, or with Take if the stream has a ReadyList. Close
// may be called from any goroutine.
type Stream struct {
	// Set once.
	hub      *Hub
	born     time.Time
	interval time.Duration // between progress ticks, jitter included
	served   *ReadyList    // nil if responses are taken with Next
	owner    Owner         // nil without a ReadyList
	account  *memory.Account
	notify   chan struct{} // wakes Next; holds one token

	// Guarded by Hub.mu.
	watchers  watcherTable // a watcher canceled by compaction stays here until the client cancels it
	nextID    int64
	active    int        // watchers that are not canceled
	slow      int        // active watchers that are not synced
	ahead     []*watcher // watchers whose progressAt was above Hub.matched; see reachedStartsLocked
	askedAt   int64      // revision that Hub.matched must reach for a pending progress request, or 0
	notifiers []*watcher // watchers that want periodic progress; canceled watchers are removed at each tick
	tickAt    time.Time  // time of the next progress tick
	tickSlot  int        // index in Hub.ticks plus one, or 0 if the stream has no ticks
	grant     *grant     // memory that a watcher is waiting for or reading with, or nil

	notFull sync.Cond // signaled when the controls count falls below the limit, and by Close

	mu     sync.Mutex
	closed bool // written with both locks held, so either lock is enough to read it

	// Guarded by mu. The fields that every response needs come first.
	notified      bool   // whether the sender has been notified of queued responses or of Close
	pushed        uint16 // number of responses with events queued so far; wraps around
	queue         fifo[queuedResponse]
	fragmentAt    int     // number of events already taken from the front response
	pendingBytes  int     // size of the queued events
	pendingEvents int     // number of queued events
	lastPushed    *body   // body of the last response; its bytes are counted already
	sinceControl  int     // number of responses queued since the last control response
	population    int     // number of watchers, for the size of the queue's buffer
	taken         int64   // number of responses that have left the queue
	billed        int     // the stream's part of the queued events, as charged to its account
	queueCharge   int     // the part of the charged field that is for the queue's buffer
	sending       []*body // bodies of the Shared responses that were taken most recently

	controls  int        // control responses in queue
	parked    []*watcher // paused watchers
	recheckAt int64      // value of the taken field at which all parked watchers are checked
	charged   int        // what the account is charged for the stream, apart from the billed field and grants
}

// NewStream opens a stream whose responses are taken with Next. The stream and its watchers are charged to
// the account, which may be nil.
func (h *Hub) NewStream(account *memory.Account) *Stream {
	return h.open(&Stream{notify: make(chan struct{}, 1), account: account})
}

// Owner passes on the requests of a stream with a ReadyList, and sends its responses.
type Owner interface {
	// Retry is called after Stream.RetryLater, with the time on the hub's clock and with no lock held. It must not
	// block, and may be called after the stream was closed.
	Retry(now time.Time)
}

// NewServedStream is like NewStream, but responses are taken with Take. The given ReadyList returns the stream
// whenever there is something to take.
func (h *Hub) NewServedStream(l *ReadyList, owner Owner, account *memory.Account) *Stream {
	return h.open(&Stream{served: l, owner: owner, account: account})
}

// Owner returns the owner given to NewServedStream.
func (s *Stream) Owner() Owner { return s.owner }

func (h *Hub) open(s *Stream) *Stream {
	s.hub, s.born, s.interval = h, h.cfg.Clock.Now(), h.cfg.ProgressInterval
	s.notFull.L = &s.mu
	h.mu.Lock()
	defer h.unlock()
	if jitter := int64(s.interval / 10); h.cfg.Rand != nil && jitter > 0 {
		s.interval += time.Duration(h.cfg.Rand.Int64N(jitter))
	}
	h.streams[s] = struct{}{}
	s.charge(streamBytes)
	if h.closed {
		h.closeStreamLocked(s)
	}
	return s
}

// Create adds a watcher or rejects the request, and queues one response. If StartRev is negative, call
// it before checking permissions. It blocks while too many control responses are queued, unless the
// stream has a ReadyList; see HasSpace.
//
// The watcher is charged whatever the pressure. If the client decides how many watchers the stream has, the caller
// must first wait until the account can grow by req.Bytes.
func (s *Stream) Create(req CreateRequest) {
	h := s.hub
	s.waitForCapacity()
	h.mu.Lock()
	defer h.unlock()
	if s.closed {
		return
	}
	h.watchers.Add(1) // this must happen before the current revision is read; see inbox.put
	if !s.createLocked(req) {
		h.watchers.Add(-1)
	}
}

// createLocked reports whether a watcher was created, even if it is canceled already.
func (s *Stream) createLocked(req CreateRequest) bool {
	h := s.hub
	// Because the lock is held, the current revision is not older than h.matched, so a watcher that starts
	// there misses nothing.
	revision, compacted := h.present()
	if len(req.Key) == 0 {
		req.Key = []byte{0}
	}
	if reason := s.rejectionLocked(req); reason != "" {
		s.pushControl(rejected(reason, revision))
		return false
	}
	h.skipLocked()
	w := s.newWatcherLocked(req, revision)
	s.pushControl(Response{WatchID: w.id, Created: true, HeaderRevision: revision})
	compacted = max(compacted, h.compacted)
	switch {
	case req.StartRev == 0:
		w.next = revision + 1
		h.toSyncedLocked(w)
	case req.StartRev < compacted:
		h.cancelCompactedLocked(w, compacted)
	case req.StartRev > h.matched:
		w.next = req.StartRev
		h.toSyncedLocked(w)
	default:
		h.toUnsyncedLocked(w, req.StartRev)
	}
	return true
}

// rejectionLocked returns the reason why req cannot be served, or "" if it can be served.
func (s *Stream) rejectionLocked(req CreateRequest) string {
	if req.StartRev < 0 {
		return errs.ErrCompacted.Text
	}
	if req.IsEmpty() {
		return reasonEmptyRange
	}
	if w := s.watchers.get(req.WatchID); req.WatchID != 0 && w != nil && w.state != canceled {
		return reasonDuplicateID
	}
	return ""
}

func (s *Stream) newWatcherLocked(req CreateRequest, revision int64) *watcher {
	id := req.WatchID
	if id == 0 {
		for s.watchers.get(s.nextID) != nil {
			s.nextID++
		}
		id = s.nextID
		s.nextID++
	}
	w := &watcher{
		stream:     s,
		id:         id,
		keys:       newKeySet(req.KeyRange),
		interest:   req.interest(),
		fragment:   req.Fragment,
		notify:     req.ProgressNotify,
		progressAt: max(req.StartRev, revision),
		parkedSlot: -1,
	}
	if s.watchers.get(id) != nil { // canceled by a compaction
		s.removeLocked(id)
	}
	s.watchers.put(w)
	s.active++
	if w.progressAt > s.hub.matched {
		s.ahead = s.appendLocked(s.ahead, w)
	}
	if w.notify {
		s.notifiers = s.appendLocked(s.notifiers, w)
		s.hub.startTicksLocked(s)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.population = s.watchers.len()
	s.chargeLocked(req.Bytes())
	return w
}

// appendLocked appends w to a list from which canceled watchers are removed lazily. It removes them once
// they make up more than half of the list.
func (s *Stream) appendLocked(list []*watcher, w *watcher) []*watcher {
	if len(list) > 2*s.active {
		list = slices.DeleteFunc(list, func(w *watcher) bool { return w.state == canceled })
	}
	return append(list, w)
}

// removeLocked forgets the id of a canceled watcher.
func (s *Stream) removeLocked(id int64) {
	s.watchers.remove(id)
	s.charge(-memory.Resident(watcherBytes))
}

func (r *CreateRequest) interest() (i interest) {
	if r.NoPut {
		i |= withoutPuts
	}
	if r.NoDelete {
		i |= withoutDeletes
	}
	if r.PrevKV {
		i |= withPrevious
	}
	return i
}

func rejected(reason string, revision int64) Response {
	return Response{WatchID: noWatchID, Created: true, Canceled: true, CancelReason: reason, HeaderRevision: revision}
}

// Reject queues the response to a create request that the caller has rejected.
func (s *Stream) Reject(reason string) {
	s.waitForCapacity()
	s.hub.mu.Lock()
	defer s.hub.unlock()
	if s.closed {
		return
	}
	revision, _ := s.hub.present()
	s.pushControl(rejected(reason, revision))
}

// Cancel cancels the watcher with the given id and queues its final response. An unknown id gets no
// response.
func (s *Stream) Cancel(id int64) {
	h := s.hub
	s.waitForCapacity()
	h.mu.Lock()
	defer h.unlock()
	w := s.watchers.get(id)
	if s.closed || w == nil {
		return
	}
	h.toCanceledLocked(w)
	s.removeLocked(id)
	revision, _ := h.present()
	s.pushControl(Response{WatchID: id, Canceled: true, HeaderRevision: revision})
}

// HasWatcher reports whether Cancel would find a watcher with the given id.
func (s *Stream) HasWatcher(id int64) bool {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	return s.watchers.get(id) != nil
}

// Close closes the stream and frees its queue. It may be called more than once.
func (s *Stream) Close() {
	s.hub.mu.Lock()
	defer s.hub.unlock()
	s.hub.closeStreamLocked(s)
}

func (h *Hub) closeStreamLocked(s *Stream) {
	if s.closed {
		return
	}
	delete(h.streams, s)
	s.watchers.each(h.toCanceledLocked)
	s.watchers, s.notifiers, s.ahead = watcherTable{}, nil, nil
	h.stopTicksLocked(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.chargeLocked(-s.charged)
	s.closed = true
	for s.queue.len() > 0 {
		b := s.queue.front().body
		s.dropFrontLocked()
		if b != nil {
			h.drop(b, 1)
		}
	}
	s.sentLocked()
	s.moveToStream(-s.billed)
	s.billed = 0
	if len(h.streams) == 0 {
		h.events.settle(0)
		h.buffers.settle(0)
	}
	s.notified = false
	s.readyLocked()
	s.notFull.Broadcast()
}
