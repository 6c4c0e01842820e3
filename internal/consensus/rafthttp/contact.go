package rafthttp

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"keelson/internal/base"
)

// Contact describes this member's connection to a peer.
type Contact struct {
	Connected bool
	// Silence is how long this process has run since anything arrived from the peer, or since the peer was added if
	// Heard is false. It is a lower bound, which is short by up to one interval of CountSilence.
	Silence time.Duration
	Heard   bool
	// RoundTrip is 0 unless the last probe succeeded.
	RoundTrip time.Duration
	// RedialErr is set while a stream still works, but its replacement fails after a change of the TLS files.
	RedialErr error
}

// Contact returns the state of the connection to a peer. It is the zero value if the peer is unknown.
func (t *Transport) Contact(id base.MemberID) Contact {
	p := t.peer(id)
	if p == nil {
		return Contact{}
	}
	c := p.contact.describe()
	_, c.Connected = p.activity.activeSince()
	if err := p.contact.redialErr.Load(); err != nil {
		c.RedialErr = *err
	}
	return c
}

// CountSilence advances Contact.Silence. The owner calls it at the given interval from a timer that it has anyway, so
// that neither an arriving message nor an idle member pays for the measurement.
func (t *Transport) CountSilence(interval time.Duration) {
	now := t.cfg.Clock.Now()
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, p := range t.mu.peers {
		p.contact.count(now, interval)
	}
}

// keptRoundTrips is the number of recent probes of which the fastest is reported. The others may include a TLS
// handshake or a pause of either process.
const keptRoundTrips = 3

// contact measures a peer's silence and round-trip time.
type contact struct {
	arrived   atomic.Bool           // whether anything has arrived since the last call of count
	redialErr atomic.Pointer[error] // see Contact.RedialErr

	mu struct {
		sync.Mutex
		counted    time.Time // the last call of count
		silence    time.Duration
		heard      bool
		roundTrips []time.Duration // oldest first
	}
}

// noteArrival records that something has arrived. It rarely writes, so the readers do not contend for a cache line.
func (c *contact) noteArrival() {
	if !c.arrived.Load() {
		c.arrived.Store(true)
	}
}

func (c *contact) count(now time.Time, interval time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	arrived := c.arrived.Swap(false)
	switch {
	case arrived:
		c.mu.silence, c.mu.heard = 0, true
	case !c.mu.counted.IsZero():
		// A longer gap means that this process was paused, and the peer's messages may be waiting in the socket.
		c.mu.silence += min(now.Sub(c.mu.counted), 2*interval)
	}
	c.mu.counted = now
}

func (c *contact) probeSucceeded(took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.roundTrips) == keptRoundTrips {
		c.mu.roundTrips = slices.Delete(c.mu.roundTrips, 0, 1)
	}
	c.mu.roundTrips = append(c.mu.roundTrips, max(took, time.Microsecond)) // a coarse clock can measure 0
}

func (c *contact) probeFailed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.roundTrips = nil
}

func (c *contact) describe() Contact {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := Contact{Silence: c.mu.silence, Heard: c.mu.heard}
	if c.arrived.Load() {
		out.Silence, out.Heard = 0, true
	}
	if len(c.mu.roundTrips) > 0 {
		out.RoundTrip = slices.Min(c.mu.roundTrips)
	}
	return out
}

// notingReader notes bytes rather than messages, so a peer is not silent while a large message crosses a slow link.
type notingReader struct {
	r       io.Reader
	contact *contact
}

func (r notingReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	if n > 0 {
		r.contact.noteArrival()
	}
	return n, err
}
