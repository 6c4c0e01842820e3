package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/socket"
)

// link identifies the connections from one node to another, in one direction.
type link struct{ from, to int }

// linkFault holds the faults of a link.
type linkFault struct {
	shut      bool          // connections are closed and new ones are refused
	swallowed bool          // all bytes are lost
	filtered  bool          // connections dialed along the link lose all bytes, in both directions
	unread    bool          // the receiver does not read, so bytes stay in the socket buffers
	buffer    int           // size of the socket buffers in bytes; 0 means halfCapacity
	delay     time.Duration // minimum delay of each write
	jitter    time.Duration // maximum random addition to the delay
}

// network connects the members in memory. Like TCP, each direction of a connection delivers its bytes in order,
// but there is no ordering between different connections.
type network struct {
	mu     sync.Mutex
	rng    *rand.Rand
	usual  linkFault
	links  map[link]linkFault // links with faults
	hosts  map[string]*host   // by address
	places map[string]int
	frozen map[int]bool // nodes that neither send nor receive
	conns  []*conn      // a slice, because a map's order would depend on pointer values and break replay

	shortWrites atomic.Int64 // calls of TryWrite that found the socket full
}

var (
	errRefused = errors.New("sim: connection refused")
	errCut     = errors.New("sim: connection reset")
)

func newNetwork(seed uint64) *network {
	return &network{
		rng: rand.New(rand.NewPCG(seed, 1)), usual: linkFault{delay: 200 * time.Microsecond, jitter: 2 * time.Millisecond},
		links: map[link]linkFault{}, hosts: map[string]*host{}, places: map[string]int{}, frozen: map[int]bool{},
	}
}

// smallBuffers returns a fault that shrinks the socket buffers to between 32 and 512 bytes, so that many writes are
// partial.
func (n *network) smallBuffers(rng *rand.Rand) linkFault {
	w := n.usual
	w.buffer = 32 << rng.IntN(5)
	return w
}

// host accepts connections for an address; it is a net.Listener.
type host struct {
	net     *network
	address string
	place   int
	queue   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func address(place int) string { return fmt.Sprintf("10.0.0.%d:2380", place+1) }

// listen starts listening on a node's address.
func (n *network) listen(place int) *host {
	h := &host{net: n, address: address(place), place: place, queue: make(chan net.Conn, 256), closed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[h.address], n.places[h.address] = h, place
	return h
}

func (h *host) Accept() (net.Conn, error) {
	select {
	case c := <-h.queue:
		return socket.Wrap(c), nil // as a member's real listeners do
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h *host) Close() error {
	h.once.Do(func() {
		h.net.mu.Lock()
		if h.net.hosts[h.address] == h {
			delete(h.net.hosts, h.address)
		}
		h.net.mu.Unlock()
		close(h.closed)
	})
	h.refuse()
	return nil
}

// refuse closes the connections that have not been accepted yet.
func (h *host) refuse() {
	for {
		select {
		case c := <-h.queue:
			c.(*conn).cut()
		default:
			return
		}
	}
}

func (h *host) Addr() net.Addr { return addr(h.address) }

// portServer is an HTTP server that closes its connections in the order in which it accepted them. An http.Server keeps
// them in a map with pointer keys, whose order would break replay.
type portServer struct {
	http.Server

	mu    sync.Mutex
	conns []net.Conn // except for those that handlers have taken over
}

func newPortServer(handler http.Handler) *portServer {
	s := &portServer{}
	s.Handler, s.ErrorLog, s.ConnState = handler, log.New(io.Discard, "", 0), s.track
	return s
}

func (s *portServer) track(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch state {
	case http.StateNew:
		s.conns = append(s.conns, c)
	case http.StateHijacked, http.StateClosed:
		s.conns = slices.DeleteFunc(s.conns, func(o net.Conn) bool { return o == c })
	}
}

func (s *portServer) Close() error {
	s.mu.Lock()
	all := slices.Clone(s.conns)
	s.mu.Unlock()
	for _, c := range all {
		_ = c.Close()
	}
	return s.Server.Close()
}

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }

// on returns the faults in effect on the given link.
func (n *network) on(r link) linkFault {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.onLocked(r)
}

func (n *network) onLocked(r link) linkFault {
	if w, ok := n.links[r]; ok {
		return w
	}
	return n.usual
}

func (n *network) isFrozen(place int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.frozen[place]
}

// latency returns a random delay for one write on the given link.
func (n *network) latency(r link) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	w := n.onLocked(r)
	return w.delay + time.Duration(n.rng.Int64N(int64(w.jitter)+1))
}

// dial opens a connection from a node to an address.
func (n *network) dial(ctx context.Context, from int, to string, gone func() bool) (net.Conn, error) {
	n.mu.Lock()
	place, known := n.places[to]
	n.mu.Unlock()
	if !known {
		return nil, errRefused
	}
	there, back := link{from, place}, link{place, from}
	if !passTime(ctx, n.latency(there)+n.latency(back)) {
		return nil, ctx.Err()
	}
	if n.on(there).swallowed || n.on(there).filtered || n.on(back).swallowed || n.isFrozen(place) || n.isFrozen(from) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n.mu.Lock()
	h := n.hosts[to]
	if h == nil || n.onLocked(there).shut || gone() {
		n.mu.Unlock()
		return nil, errRefused
	}
	out, in := newHalf(n, there, there), newHalf(n, back, there)
	near := &conn{net: n, in: in, out: out, local: addr(address(from)), remote: addr(to)}
	far := &conn{net: n, in: out, out: in, local: addr(to), remote: addr(fmt.Sprintf("10.0.0.%d:40000", from+1))}
	n.conns = append(n.conns, near)
	n.mu.Unlock()
	select {
	case h.queue <- far:
	case <-h.closed:
	}
	select {
	case <-h.closed:
		h.refuse()
		near.cut()
		return nil, errRefused
	default:
		return near, nil
	}
}

// change sets the faults of the given links. If the links now refuse connections, it also closes the existing
// ones.
func (n *network) change(w linkFault, links ...link) {
	n.mu.Lock()
	for _, r := range links {
		n.links[r] = w
	}
	n.mu.Unlock()
	if w.shut {
		n.cutWhere(func(c *conn) bool { return n.on(c.out.link).shut })
	}
	n.wake()
}

// heal removes the faults from the given links, or from all links if none are given. Connections that lost
// bytes are closed, because a TCP stream cannot have gaps.
func (n *network) heal(links ...link) {
	n.mu.Lock()
	if len(links) == 0 {
		clear(n.links)
	}
	for _, r := range links {
		delete(n.links, r)
	}
	n.mu.Unlock()
	n.cutWhere(func(c *conn) bool { return c.in.hasLost() || c.out.hasLost() })
	n.wake()
}

// cutOff closes all connections of a node.
func (n *network) cutOff(place int) {
	n.cutWhere(func(c *conn) bool { return c.out.link.from == place || c.out.link.to == place })
}

func (n *network) cutWhere(which func(*conn) bool) {
	n.mu.Lock()
	all := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, c := range all {
		if which(c) {
			c.cut()
		}
	}
}

// freeze suspends or resumes all traffic to and from a node.
func (n *network) freeze(place int, frozen bool) {
	n.mu.Lock()
	n.frozen[place] = frozen
	n.mu.Unlock()
	n.wake()
}

// wake makes all blocked reads and writes look at the faults again.
func (n *network) wake() {
	n.mu.Lock()
	all := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, c := range all {
		c.in.tell()
		c.out.tell()
	}
}

// conn is one end of a connection.
type conn struct {
	net           *network
	in, out       *half
	local, remote net.Addr
	closed        atomic.Bool
}

func (c *conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error) { return c.out.write(b) }
func (c *conn) LocalAddr() net.Addr         { return c.local }
func (c *conn) RemoteAddr() net.Addr        { return c.remote }

// TryWrite implements socket.Nonblocking.
func (c *conn) TryWrite(b []byte) int {
	n := c.out.send(b)
	if n < len(b) {
		c.net.shortWrites.Add(1)
	}
	return n
}

// Close closes both directions. Bytes that were already sent are still delivered. A second call takes no lock, so
// that it cannot affect the order of goroutines.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.out.end(io.EOF, false)
	c.in.end(net.ErrClosed, true)
	c.net.mu.Lock()
	c.net.conns = slices.DeleteFunc(c.net.conns, func(o *conn) bool { return o == c })
	c.net.mu.Unlock()
	return nil
}

// cut resets the connection in both directions. Bytes that are still in flight are lost.
func (c *conn) cut() {
	c.out.end(errCut, true)
	c.in.end(errCut, true)
	c.net.mu.Lock()
	c.net.conns = slices.DeleteFunc(c.net.conns, func(o *conn) bool { return o == c })
	c.net.mu.Unlock()
}

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.set(func(h *half) { h.readBy = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.set(func(h *half) { h.writeBy = t })
	return nil
}

// half is one direction of a connection.
type half struct {
	net    *network
	link   link
	dialed link // the link along which the connection was opened

	mu      sync.Mutex
	news    chan struct{} // closed and replaced when something changes
	queue   []piece
	bytes   int // counts both queued and lost bytes
	lost    bool
	ended   error // returned to the reader once the queue is drained, and to the writer immediately
	readBy  time.Time
	writeBy time.Time
}

// piece is a run of bytes that were sent together.
type piece struct {
	bytes []byte
	at    time.Time // when they arrive
}

// halfCapacity is the size of the socket buffers for one direction, unless a fault makes them smaller.
const halfCapacity = 256 << 10

func newHalf(n *network, r, dialed link) *half {
	return &half{net: n, link: r, dialed: dialed, news: make(chan struct{})}
}

func (h *half) tellLocked() {
	close(h.news)
	h.news = make(chan struct{})
}

func (h *half) tell() { h.set(func(*half) {}) }

func (h *half) set(f func(*half)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f(h)
	h.tellLocked()
}

func (h *half) end(err error, now bool) {
	h.set(func(h *half) {
		if h.ended == nil || now && h.ended == io.EOF {
			h.ended = err
		}
		if now {
			h.queue = nil
		}
	})
}

func (h *half) hasLost() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lost
}

func (h *half) read(b []byte) (int, error) {
	for {
		news := h.nextNews()
		frozen := h.net.isFrozen(h.link.to) || h.net.on(h.link).unread
		h.mu.Lock()
		now := clock.Real{}.Now()
		var next time.Time
		switch {
		case expired(h.readBy, now):
			h.mu.Unlock()
			return 0, os.ErrDeadlineExceeded
		case h.ended != nil && len(h.queue) == 0:
			// Return the error even if the node is frozen, because nothing would wake the reader later.
			err := h.ended
			h.mu.Unlock()
			return 0, err
		case frozen:
		case len(h.queue) > 0 && !h.queue[0].at.After(now):
			n := copy(b, h.queue[0].bytes)
			h.queue[0].bytes = h.queue[0].bytes[n:]
			if len(h.queue[0].bytes) == 0 {
				h.queue = h.queue[1:]
			}
			h.bytes -= n
			h.tellLocked()
			h.mu.Unlock()
			return n, nil
		case len(h.queue) > 0:
			next = h.queue[0].at
		}
		by := h.readBy
		h.mu.Unlock()
		awaitNews(news, now, next, by)
	}
}

func (h *half) write(b []byte) (n int, err error) {
	for n < len(b) {
		h.mu.Lock()
		news, ended, by := h.news, h.ended, h.writeBy
		h.mu.Unlock()
		now := clock.Real{}.Now()
		switch {
		case ended == io.EOF:
			return n, net.ErrClosed
		case ended != nil:
			return n, ended
		case expired(by, now):
			return n, os.ErrDeadlineExceeded
		}
		sent := h.send(b[n:])
		if sent == 0 {
			awaitNews(news, now, by)
		}
		n += sent
	}
	return n, nil
}

// send queues as much of b as fits into the socket buffers, and returns the number of bytes. It never blocks.
func (h *half) send(b []byte) int {
	if h.net.isFrozen(h.link.from) {
		return 0
	}
	w := h.net.on(h.link)
	swallowed := w.swallowed || h.net.on(h.dialed).filtered
	at := clock.Real{}.Now().Add(h.net.latency(h.link))
	h.mu.Lock()
	defer h.mu.Unlock()
	n := min(len(b), cmp.Or(w.buffer, halfCapacity)-h.bytes)
	if n <= 0 || h.ended != nil {
		return 0
	}
	h.lost = h.lost || swallowed
	if !h.lost {
		if last := len(h.queue) - 1; last >= 0 && h.queue[last].at.After(at) {
			at = h.queue[last].at
		}
		h.queue = append(h.queue, piece{slices.Clone(b[:n]), at})
	}
	h.bytes += n
	h.tellLocked()
	return n
}

func expired(by, now time.Time) bool { return !by.IsZero() && !by.After(now) }

// nextNews returns a channel that is closed at the next change.
func (h *half) nextNews() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.news
}

// awaitNews waits for a change, or until the earliest of the given nonzero times.
func awaitNews(news <-chan struct{}, now time.Time, moments ...time.Time) {
	var first time.Time
	for _, m := range moments {
		if !m.IsZero() && (first.IsZero() || m.Before(first)) {
			first = m
		}
	}
	if first.IsZero() {
		<-news
		return
	}
	t := time.NewTimer(first.Sub(now))
	defer t.Stop()
	select {
	case <-news:
	case <-t.C:
	}
}

// passTime sleeps for d in bubble time. It returns false if ctx is done first.
func passTime(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
