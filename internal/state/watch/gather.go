package watch

// When a stream is behind, the queued responses of a watcher leave as one. A client pays for each
// response, far more than for an event in it.
//
//	queued   A5 B5 A6 B6 A7 B7 progress A8 B8
//	taken    A5,6,7  B5,6,7    progress A8 B8
//
// Each response is linked to the next one of its watcher. Responses that left with an earlier one
// stay in the queue, empty, until they reach its front. No link crosses an answer: a client resumes
// at the revision of a progress message, and would get events twice that had passed it.

const (
	// gatherAbove is the length of the queue up to which responses leave as they were queued. etcd
	// buffers as many for a stream before it joins revisions, and clients are tested against that.
	gatherAbove = 128
	// eventFramingBytes is at least the tag and the length of an event in a gathered response.
	eventFramingBytes = 4
)

// linkLocked links the last queued response of w to the one that is pushed next. Positions wrap
// around. That can only lead to a response of another watcher, and then there is no link.
func (s *Stream) linkLocked(w *watcher) {
	distance := s.pushed - w.lastQueued
	if d := int(distance); w.pendingBytes > 0 && d > 0 && d <= min(s.sinceAnswer, s.queue.len()) {
		if e := s.queue.at(s.queue.len() - d); e.w == w {
			e.next = distance
		}
	}
	w.lastQueued = s.pushed
	s.pushed++
	s.sinceAnswer = min(s.sinceAnswer, s.queue.len()) + 1
}

// gatherLocked adds later responses of the same watcher to r, which is the whole front response. r
// stays within the limits of a round, and of a fragment. It returns the added bytes.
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
