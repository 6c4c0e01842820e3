package watch

import (
	"math"
	"sync"

	"keelson/internal/base/wire"
)

const (
	// fragmentOverheadBytes is an upper bound on the size of an encoded WatchResponse without its events.
	fragmentOverheadBytes = 64

	// largeBytes is the minimum size at which a response is marked as Shared.
	largeBytes = 16 << 10

	maxInt = math.MaxInt
)

// Take fills dst with queued responses without waiting. It is for streams with a ReadyList. It stops after the
// response that brings the total size of the events to limitBytes. If the more result is true, call Take again
// or hand the stream back with ReadyList.Return. Otherwise the list returns the stream when new responses are
// queued. The only possible error is ErrClosed.
//
// A response is marked as Shared if it is large or reaches limitBytes by itself. After receiving such a
// response, do not call Take again until the response has been sent.
func (s *Stream) Take(dst []Response, limitBytes int) (n int, more bool, err error) {
	return s.take(dst, limitBytes)
}

// take fills dst. Once the queue is empty, the next queued response triggers a new notification.
func (s *Stream) take(dst []Response, limitBytes int) (n int, more bool, err error) {
	var few [4]*watcher
	resumed := few[:0]
	taken := bodyRun{hub: s.hub}
	bytes := 0
	s.mu.Lock()
	if len(s.sending) > 0 {
		s.sentLocked()
	}
	for n < len(dst) && bytes < limitBytes && s.queue.len() > 0 {
		r := &dst[n]
		n++
		front := s.queue.front()
		if front.control != nil {
			*r = *front.control
			s.dropFrontLocked()
			continue
		}
		w, before := front.w, s.pendingBytes
		bytes += front.body.bytes
		whole := s.fragmentAt == 0
		complete := s.takeEventsLocked(r, front)
		r.Shared = front.body.bytes >= min(largeBytes, limitBytes)
		if complete {
			if whole && !r.Shared && s.queue.len() > gatherAbove {
				bytes += s.gatherLocked(r, &taken)
			}
			if r.Shared {
				s.sending = append(s.sending, front.body)
			} else {
				taken.add(front.body)
			}
			s.dropFrontLocked()
			resumed = s.drainedLocked(resumed, w, before)
		}
		w.sentSinceTick = true
	}
	if len(s.parked) > 0 {
		resumed = s.recheckLocked(resumed)
	}
	more = s.queue.len() > 0 || len(s.sending) > 0
	refund := 0
	if !more {
		s.notified = false
		refund, s.billed = s.billed, 0
	}
	if n == 0 && s.closed {
		err = ErrClosed
	}
	s.mu.Unlock()
	taken.end()
	if refund > 0 {
		s.moveToStream(-refund)
	}
	if len(resumed) > 0 {
		s.hub.resume(resumed)
	}
	return n, more, err
}

// sentLocked releases the responses from earlier calls to the take method, which have now been sent.
func (s *Stream) sentLocked() {
	for _, b := range s.sending {
		s.hub.drop(b, 1)
	}
	s.sending = nil
}

// takeEventsLocked takes the front response, or a fragment of it. It reports whether the response has now
// been taken completely.
func (s *Stream) takeEventsLocked(r *Response, e *queuedResponse) bool {
	*r = Response{WatchID: e.w.id, HeaderRevision: e.header, Events: e.body.events[s.fragmentAt:]}
	if !e.w.fragment {
		r.EventBytes = e.body.bytes + int(e.body.framing)
	} else {
		for i, ev := range r.Events {
			size := wire.SizeFraming(len(ev)) + len(ev)
			if i > 0 && fragmentOverheadBytes+r.EventBytes+size >= s.hub.cfg.MaxFragmentBytes {
				r.Fragment, r.Events = true, r.Events[:i]
				s.fragmentAt += i
				return false
			}
			r.EventBytes += size
		}
	}
	s.fragmentAt = 0
	return true
}

// bodyRun releases consecutive references to the same body in one step, to reduce contention on its
// reference count.
type bodyRun struct {
	hub  *Hub
	body *body
	n    int32
}

func (r *bodyRun) add(b *body) {
	if b != r.body {
		r.end()
		r.body = b
	}
	r.n++
}

func (r *bodyRun) end() {
	if r.body != nil {
		r.hub.drop(r.body, r.n)
	}
	r.body, r.n = nil, 0
}

// ReadyList returns streams with queued responses, so that one goroutine can serve many streams. It
// does not return the same stream again until Take has emptied the stream's queue.
type ReadyList struct {
	mu      sync.Mutex
	filled  sync.Cond // signaled when the streams or closed field changes
	streams []*Stream // no longer than the number of open streams
	closed  bool
	waiting bool // the list's goroutine is in Wait
	lent    bool // another goroutine is calling serve, so Wait must not return

	serve   func([]*Stream) // see NewServingList; may be nil
	serving []*Stream       // the argument of serve; owned by the goroutine that borrowed the list

	staged []*Stream // guarded by Hub.mu; moved to the streams field when Hub.mu is released
}

// NewReadyList returns an empty list.
func NewReadyList() *ReadyList {
	l := &ReadyList{}
	l.filled.L = &l.mu
	return l
}

// Wait waits for ready streams and returns all of them, in the order in which they became ready. It reuses
// the memory of the given slice. After Close it returns false.
func (l *ReadyList) Wait(spare []*Stream) ([]*Stream, bool) {
	clear(spare)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = true
	for (len(l.streams) == 0 || l.lent) && !l.closed {
		l.filled.Wait()
	}
	l.waiting = false
	if l.closed {
		return nil, false
	}
	out := l.streams
	l.streams = spare[:0]
	return out, true
}

// Return puts a stream whose queue has not been emptied back on the list.
func (l *ReadyList) Return(s *Stream) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.streams = append(l.streams, s)
		l.filled.Signal()
	}
}

// Close unblocks Wait. It does not close the streams.
func (l *ReadyList) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed, l.streams = true, nil
	l.filled.Broadcast()
}

func (l *ReadyList) add(ss []*Stream) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	l.streams = append(l.streams, ss...)
	l.filled.Signal()
}

// stageLocked arranges for a stream to be added to its list when Hub.mu is released, together with the other
// streams from the same round. This way, a connection with many streams is written to only once.
func (h *Hub) stageLocked(s *Stream) {
	l := s.served
	if len(l.staged) == 0 {
		h.staged = append(h.staged, l)
	}
	l.staged = append(l.staged, s)
}

// notifyReadyLocked adds the staged streams to their lists.
func (h *Hub) notifyReadyLocked() {
	for _, l := range h.staged {
		l.add(l.staged)
		clear(l.staged)
		l.staged = l.staged[:0]
	}
	clear(h.staged)
	h.staged = h.staged[:0]
}

// unlock releases Hub.mu and notifies the ready lists.
func (h *Hub) unlock() {
	h.notifyReadyLocked()
	h.mu.Unlock()
}
