package watch

import "sync/atomic"

// client tracks the memory held by the streams of one connection.
type client struct {
	key          any
	streams      int // guarded by Hub.mu
	bytes        [memoryKinds]atomic.Int64
	historyBytes atomic.Int64 // size of the responses read from history that have not been sent yet
}

// memoryKind is a category of memory. Config.ClientsBytes limits each category separately.
type memoryKind int

const (
	ofWatchers memoryKind = iota
	ofRequests            // queued control responses, and Stream.ChargeRequests
	memoryKinds
)

const (
	// One client may hold up to 1/clientShare of Config.ClientsBytes. It is guaranteed 1/guaranteedShare
	// regardless of what the others hold.
	clientShare, guaranteedShare = 4, 256
	// The size of a watcher without its keys, and of a control response without its cancel reason.
	watcherBytes, controlBytes = 256, 128
)

// clientLocked returns the client for a new stream. A stream with a nil key gets a client of its own.
func (h *Hub) clientLocked(key any) *client {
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

// releaseClientLocked releases the charges of a closed stream. Both Hub.mu and Stream.mu must be held.
func (h *Hub) releaseClientLocked(s *Stream) {
	for kind := range memoryKinds {
		s.chargeLocked(kind, -s.charged[kind])
	}
	s.client.streams--
	if s.client.streams == 0 {
		delete(h.clients, s.client.key)
	}
}

// chargeLocked charges n more bytes to the client. Stream.mu must be held.
func (s *Stream) chargeLocked(kind memoryKind, n int) {
	s.charged[kind] += n
	s.client.bytes[kind].Add(int64(n))
	s.hub.clientsBytes[kind].Add(int64(n))
}

func (s *Stream) charge(kind memoryKind, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.chargeLocked(kind, n)
	}
}

// fits reports whether the client may hold n more bytes.
func (s *Stream) fits(kind memoryKind, n int) bool {
	limit := s.hub.cfg.ClientsBytes
	mine, all := s.client.bytes[kind].Load()+int64(n), s.hub.clientsBytes[kind].Load()+int64(n)
	return mine <= limit/guaranteedShare || mine <= limit/clientShare && all <= limit
}

// ChargeRequests charges the client for n bytes of requests that the caller is keeping for later. A negative
// n releases the charge. Close releases all remaining charges.
func (s *Stream) ChargeRequests(n int) { s.charge(ofRequests, n) }

// IsOverLimit reports whether the client has too many requests, across all its streams, whose responses
// it has not read. If so, the caller must not pass on any more of its requests.
func (s *Stream) IsOverLimit() bool { return !s.fits(ofRequests, 0) }

func (r *CreateRequest) bytes() int { return watcherBytes + len(r.Key) + len(r.End) }

func (r *Response) controlBytes() int { return controlBytes + len(r.CancelReason) }
