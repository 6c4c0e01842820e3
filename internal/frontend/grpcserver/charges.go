package grpcserver

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/memory"
)

// This file charges what a connection holds to its memory account. pressure.go has the reactions to a shortage.

// These are estimates of fixed costs, including goroutine stacks.
const (
	connBytes = 24 << 10
	// tlsBytes is the additional cost of a TLS connection, most of it buffers for records.
	tlsBytes = 32 << 10
	// streamBytes is the cost of an open stream without its header list.
	streamBytes = 1280
	// slotBytes is the cost of a stream in its connection's map and heaps, which keep their size after it closes.
	slotBytes = 64
	// httpRequestBytes is the cost of an http.Request without its header list.
	httpRequestBytes = 1 << 10
	// cachedListBytes is the cost of an entry in the header cache without its fields.
	cachedListBytes = 512
	// callBytes is charged for an inline call until it has a response. It covers a small response, or the
	// goroutine that a large one needs.
	callBytes = 8 << 10
	// handlerBytes is the cost of a registered call or an HTTP request while its handler runs.
	handlerBytes = 16 << 10
	// compressorBytes is the cost of a running compressor.
	compressorBytes = 1 << 20
	// smallOutputBytes is how much output connBytes and the calls that produced the output have paid for.
	smallOutputBytes = 16 << 10
)

// Requester describes the client of a new stream to Config.Identify.
type Requester interface {
	// Metadata returns the first value for a key, which must be lowercase.
	Metadata(key string) (string, bool)
	Peer() *peer.Peer
}

type requester struct {
	headers *requestHeaders
	peer    *peer.Peer
}

func (r requester) Metadata(key string) (string, bool) { return r.headers.metadataValue(key) }
func (r requester) Peer() *peer.Peer                   { return r.peer }

// openAccount opens the connection's memory account.
func (c *conn) openAccount() {
	c.memory = c.srv.cfg.Memory.Open(memory.Host(c.peer.Addr), c.fixedCost(), accountOwner{c})
	c.ctx = memory.NewContext(c.ctx, c.memory)
}

// closeAccount closes the memory account of a connection that has ended. Calls that are still running, such as writes
// in raft, keep it open. Otherwise a client could pile up their memory by reconnecting.
func (c *conn) closeAccount() {
	c.memory.Disown()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.removed = true
	c.closeAccountIfDoneLocked()
}

func (c *conn) closeAccountIfDoneLocked() {
	if c.mu.removed && c.mu.calls.inflight == 0 {
		c.memory.Close()
	}
}

// fixedCost returns the charge for an idle connection.
func (c *conn) fixedCost() int {
	if c.tls != nil {
		return memory.Resident(connBytes + tlsBytes)
	}
	return memory.Resident(connBytes)
}

// identify moves the memory account to the client's identity if the headers prove one. It runs before the request
// is read, so that a large first request does not compete with anonymous clients.
func (c *conn) identify(h *requestHeaders) {
	if c.srv.cfg.Identify == nil || !h.grpc || !c.memory.NeedsIdentity() {
		return
	}
	if name, ok := c.srv.cfg.Identify(requester{h, &c.peer}); ok {
		c.memory.Identify(name)
	}
}

// Memory returns the connection's memory account, which is nil without Config.Memory.
func (s *stream) Memory() *memory.Account { return s.conn.memory }

// SetReadOnly says that the call changes nothing. If its client stops reading the response and the memory is
// needed, the call is then reset with UNAVAILABLE, which clients retry.
func (c *Call) SetReadOnly() { c.setReadOnly() }

// SetReadOnly is like Call.SetReadOnly, given the context of a registered method. It does nothing for other contexts.
func SetReadOnly(ctx context.Context) {
	if t, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream); ok {
		t.s.setReadOnly()
	}
}

// SetPrepaid says that the registered method that ctx belongs to reserves the memory for its response, and keeps it
// until ctx ends. A large response is then not charged a second time, which could get its connection evicted.
func SetPrepaid(ctx context.Context) {
	if t, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream); ok {
		t.s.conn.mu.Lock()
		defer t.s.conn.mu.Unlock()
		t.s.state.prepaid = true
	}
}

func (s *stream) setReadOnly() {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.state.readOnly = true
}

// chargeBuffers updates the charge for the reader's buffers, whose sizes the client controls.
func (r *reader) chargeBuffers(account *memory.Account) {
	held := len(r.buffer.bytes) - minReadBuffer + cap(r.headers.block.bytes)
	held += r.headers.cache.bytes + len(r.headers.cache.headers)*cachedListBytes
	account.Add(memory.Connections, held-r.charged)
	r.charged = held
}

// chargeOutputLocked updates the charge for the frames that wait for the socket.
func (c *conn) chargeOutputLocked() {
	o := &c.mu.out
	held := max(0, len(o.bytes)+o.inWrite-smallOutputBytes)
	if held != o.charged {
		c.memory.Add(memory.Responses, held-o.charged)
		o.charged = held
	}
}

// setHeldLocked sets how many bytes of requests the stream holds. It charges those that the reservation of a long
// message does not cover.
func (s *stream) setHeldLocked(bytes int) {
	charge := max(0, bytes-s.recv.long.paidBytes())
	s.conn.memory.Add(memory.Requests, charge-s.recv.charged)
	s.recv.held, s.recv.charged = bytes, charge
}

// addQueuedLocked adjusts the byte count of responses that are waiting for the client to read them.
func (c *conn) addQueuedLocked(more int) {
	c.memory.Add(memory.Responses, more)
	c.countQueuedLocked(more)
}

// countQueuedLocked is addQueuedLocked for bytes that are charged already.
func (c *conn) countQueuedLocked(more int) {
	queued := &c.mu.out.send.queued
	before := *queued > backlogBytes
	*queued += more
	if after := *queued > backlogBytes; after != before {
		c.backlogged.Store(after)
	}
}

// backlogBytes is how much a connection may have queued before the server stops producing responses ahead of
// the client. Doing so would only use memory, because the client is behind already.
const backlogBytes = 8 << 20

// tryQueueLocked counts n bytes of a response as queued if they are worth producing now and there is memory for
// them. It reports whether it did.
func (c *conn) tryQueueLocked(n int) bool {
	if c.backlogged.Load() || !c.memory.TryGrow(memory.Responses, n) {
		return false
	}
	c.countQueuedLocked(n)
	return true
}
