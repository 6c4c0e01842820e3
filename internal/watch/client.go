package watch

import "sync/atomic"

// client is the memory that the streams of one connection hold.
type client struct {
	key     any
	streams int          // guarded by Hub.mu
	state   atomic.Int64 // bytes of watchers, queued answers and Stream.Hold
	history atomic.Int64 // bytes of responses from history that are not sent yet
}

const (
	// One client may hold 1/clientShare of Config.StateBytes, and 1/littleShare whatever the others
	// hold.
	clientShare, littleShare = 4, 256
	// The memory of a watcher without its keys, and of an answer without its reason.
	watcherBytes, answerBytes = 256, 128
)

// joinLocked returns the client of a new stream. A stream without a key has its own.
func (h *Hub) joinLocked(key any) *client {
	c := h.clients[key]
	if c == nil {
		c = &client{key: key}
		if key != nil {
			h.clients[key] = c
		}
	}
	c.streams++
	return c
}

// partLocked follows the end of a stream. Stream.mu is held too.
func (h *Hub) partLocked(s *Stream) {
	s.chargeLocked(-s.charged)
	if s.client.streams--; s.client.streams == 0 {
		delete(h.clients, s.client.key)
	}
}

// chargeLocked counts n more bytes for the client. Stream.mu is held.
func (s *Stream) chargeLocked(n int) {
	s.charged += n
	s.client.state.Add(int64(n))
	s.hub.stateBytes.Add(int64(n))
}

// fits reports whether the client may hold n more bytes if all clients may hold limit.
func (s *Stream) fits(n int, limit int64) bool {
	mine, all := s.client.state.Load()+int64(n), s.hub.stateBytes.Load()+int64(n)
	return mine <= limit/littleShare || mine <= limit/clientShare && all <= limit
}

// Hold counts n bytes that the caller keeps for the stream, such as requests that wait. A negative
// n releases them. Close releases all.
func (s *Stream) Hold(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.chargeLocked(n)
	}
}

// IsOverLimit reports that the client holds a quarter more than it may use for watchers. It does
// not read the answers to its requests, so the caller must pass no more of them.
func (s *Stream) IsOverLimit() bool {
	return !s.fits(0, s.hub.cfg.StateBytes+s.hub.cfg.StateBytes/4)
}

func (r *CreateRequest) bytes() int { return watcherBytes + len(r.Key) + len(r.End) }

func (r *Response) answerBytes() int { return answerBytes + len(r.CancelReason) }
