package grpcserver

import (
	"io"
	"sync"

	"google.golang.org/grpc/mem"
)

// Replies collects responses and messages of many calls and streams. Flush then wakes each
// connection once. The zero value is ready to use, and a Replies can be reused after Flush. It is not
// safe for concurrent use.
type Replies struct {
	conns []*conn // connections with new output; a connection may appear twice
}

// Reply is like Call.Reply, but leaves waking the connection to Flush.
func (r *Replies) Reply(c *Call, msg []byte) { c.respond(r, msg, nil) }

// ReplyBuffer is like Call.ReplyBuffer, but leaves waking the connection to Flush.
func (r *Replies) ReplyBuffer(c *Call, b mem.Buffer) { c.respond(r, b.ReadOnlyData(), b) }

// Fail is like Call.Fail, but leaves waking the connection to Flush.
func (r *Replies) Fail(c *Call, err error) { c.fail(r, err) }

// Send is like Stream.Send, but leaves waking the connection to Flush.
func (r *Replies) Send(s *Stream, b []byte) error { return s.sendMessage(r, b) }

// SendShared queues a message that other streams send too, without copying it. The content reader is read as flow
// control allows, with the connection's lock held. It must yield exactly size bytes, and must neither block
// nor fail. These bytes count toward Stream.Queued but are not charged, so their owner has to charge them.
func (r *Replies) SendShared(s *Stream, size int, content io.Reader) error {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if !s.maySendLocked() {
		return errStreamClosed
	}
	s.sendSharedLocked(size, content)
	c.wakeOrGatherLocked(r)
	return nil
}

// Finish is like Stream.Finish, but leaves waking the connection to Flush.
func (r *Replies) Finish(s *Stream, err error) { s.finish(r, err) }

// Flush starts writing the collected output. If there is only one connection and its output is small, Flush
// itself writes as much as the socket accepts without blocking, which is faster than waking the writer
// goroutine. The output of several connections goes to the batch writers.
func (r *Replies) Flush() {
	alone := len(r.conns) == 1
	for i, c := range r.conns {
		c.mu.Lock()
		c.mu.gatheredBy = nil
		if !alone {
			c.wakeInBatchLocked()
		} else if !c.tryWriteUnlocking(tryWriteBytes) {
			c.wakeLocked()
		}
		c.unlockAndNotify()
		r.conns[i] = nil
	}
	r.conns = r.conns[:0]
}

// A batch of puts ends with a small response on each of many connections. Waking the writer
// goroutine of a connection takes as long as the write itself. So Replies passes these connections
// to batch writers. A batch writer writes to one socket after the other, without blocking. It
// leaves the rest to the writer goroutine of the connection:
//
//	Flush --conns--> batch writer  write, write, write ...
//	                     |  socket buffer is full, or output is large
//	                     +--> writer goroutine
//
// As a result, a client that does not read delays no other connection.

// batchWriterShare is how many connections must be waiting before another batch writer starts. That many
// writes take a few tenths of a millisecond.
const batchWriterShare = 32

// batchWriters run on the Server's workers. There is at most one per CPU.
type batchWriters struct {
	workers *workers
	limit   int
	runFunc func() // batchWriters.run, allocated once

	mu struct {
		sync.Mutex
		// waiting[head:] holds the connections to write to. Each connection appears at most once, and has
		// output.woken set while it is in the list.
		waiting []*conn
		head    int
		running int
	}
}

func (q *batchWriters) init(w *workers, limit int) {
	q.workers, q.limit = w, limit
	q.runFunc = q.run
}

// wakeInBatchLocked is like wakeLocked, but for one of many connections. It hands small outputs to a batch writer.
func (c *conn) wakeInBatchLocked() {
	o := &c.mu.out
	if c.writer == nil || len(o.bytes) > batchWriteBytes || o.woken || o.writing || o.batch {
		c.wakeLocked()
		return
	}
	o.woken = true
	c.srv.batchWriters.add(c)
}

// add queues a connection whose output is to be written.
func (q *batchWriters) add(c *conn) {
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, c)
	start := q.mu.running < q.limit && len(q.mu.waiting)-q.mu.head > q.mu.running*batchWriterShare
	if start {
		q.mu.running++
	}
	q.mu.Unlock()
	if start {
		q.workers.run(q.runFunc)
	}
}

// next returns the connection that has waited longest. If none is waiting, it returns nil and the batch writer
// exits.
func (q *batchWriters) next() *conn {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := &q.mu
	if w.head == len(w.waiting) {
		w.waiting, w.head = w.waiting[:0], 0
		w.running--
		return nil
	}
	c := w.waiting[w.head]
	w.waiting[w.head] = nil
	w.head++
	if w.head > batchWriterShare && 2*w.head > len(w.waiting) { // under load the list is never empty
		rest := copy(w.waiting, w.waiting[w.head:])
		clear(w.waiting[rest:])
		w.waiting, w.head = w.waiting[:rest], 0
	}
	return c
}

// run is one batch writer.
func (q *batchWriters) run() {
	for c := q.next(); c != nil; c = q.next() {
		c.mu.Lock()
		c.mu.out.woken = false
		if !c.tryWriteUnlocking(batchWriteBytes) {
			c.wakeLocked()
		}
		c.unlockAndNotify()
	}
}
