package watch

// When a stream is behind, a watcher's queued responses are merged into one, because a response costs
// the client far more than an additional event does.
//
//	queued   A5 B5 A6 B6 A7 B7 progress A8 B8
//	taken    A5,6,7  B5,6,7    progress A8 B8
//
// Each response is linked to its watcher's next response. Responses that were merged into an earlier
// response stay in the queue, empty, until they reach the front. No link crosses a control response, because
// a client resumes at the revision of a progress message, and would receive events twice if those events had
// overtaken that message.

const (
	// gatherAbove is the queue length above which responses are merged. etcd buffers the same number for
	// a stream before it merges revisions, and clients are tested against that behavior.
	gatherAbove = 128
	// eventFramingBytes is the allowance for an event's tag and length in a merged response.
	eventFramingBytes = 4
)

// linkLocked links the last queued response of w to the response that is pushed next. Positions wrap
// around, but a wrapped position can only point to another watcher's response, which is never linked.
func (s *Stream) linkLocked(w *watcher) {
	distance := s.pushed - w.lastQueued
	if d := int(distance); w.pendingBytes > 0 && d > 0 && d <= min(s.sinceControl, s.queue.len()) {
		if e := s.queue.at(s.queue.len() - d); e.w == w {
			e.next = distance
		}
	}
	w.lastQueued = s.pushed
	s.pushed++
	s.sinceControl = min(s.sinceControl, s.queue.len()) + 1
}

// gatherLocked adds later responses of the same watcher to r, which must be the whole front response. It
// keeps r within the size limits of a round and of a fragment, and returns the number of bytes added.
func (s *Stream) gatherLocked(r *Response, taken *bodyRun) (added int) {
	front := s.queue.front()
	limit := min(roundBytes, s.hub.cfg.MaxFragmentBytes-fragmentOverheadBytes)
	last, events := 0, len(r.Events)
	for e := front; e.next != 0; {
		at := last + int(e.next)
		e = s.queue.at(at)
		n := events + len(e.body.events)
		if n > roundRevisions || front.body.bytes+added+e.body.bytes+n*eventFramingBytes >= limit {
			break
		}
		last, events, added = at, n, added+e.body.bytes
	}
	if last == 0 {
		return 0
	}
	r.Events = append(make([][]byte, 0, events), r.Events...)
	for at, e := 0, front; at < last; {
		at += int(e.next)
		e = s.queue.at(at)
		r.Events, r.HeaderRevision = append(r.Events, e.body.events...), e.header
		r.EventBytes += e.body.bytes + int(e.body.framing)
		taken.add(e.body)
		s.emptyLocked(e)
	}
	return added
}
