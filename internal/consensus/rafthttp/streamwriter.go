package rafthttp

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/socket"
)

// streamWriter writes messages of one kind into the response to the peer's latest GET. While there is no
// such response, its queue is closed and messages use another connection.
//
// Small batches are written by the goroutine that calls Transport.Flush, without blocking. The stream's own goroutine
// does everything that may block: large batches, the rest of a batch that found the socket full, link heartbeats, and
// changes of the connection.
type streamWriter struct {
	p    *peer
	kind streamKind
	q    *queue
	next struct {
		sync.Mutex
		conn  *chunkConn // attached, but not yet picked up by the run method
		ended bool       // the run method has returned
	}
	// writing is the connection that the run method writes to. Other goroutines only shorten its deadline.
	// The queue is open while this field is set.
	writing atomic.Pointer[chunkConn]

	// listed is set while the stream is in Transport.unflushed, whose lock guards the field.
	listed bool

	// owner guards the remaining fields. The run method holds it while it waits for the socket, so other goroutines
	// may only try to lock it.
	owner sync.Mutex
	conn  *chunkConn
	enc   encoder
	buf   []byte
	batch []*pb.Message
}

// Limits of one write.
const (
	batchMessages = 256
	batchBytes    = 1 << 20
	keptBatch     = 4 << 20 // a larger buffer is freed after the write
	// directBytes is the largest batch that the flush method writes itself. A message's cost exceeds its encoded size.
	directBytes = socket.PieceBytes / 2
)

var errClosedByPeer = errors.New("the peer closed the stream")

func newStreamWriter(p *peer, kind streamKind) *streamWriter {
	return &streamWriter{p: p, kind: kind, q: newQueue(streamMessages, p.t.cfg.QueueBytes, false)}
}

// attach replaces the current connection with conn. It is called by HTTP handlers.
func (w *streamWriter) attach(conn *chunkConn) {
	w.next.Lock()
	overtaken := w.next.conn
	if w.next.ended {
		overtaken = conn
	} else {
		w.next.conn = conn
	}
	w.next.Unlock()
	if overtaken != nil {
		overtaken.cut()
	}
	if old := w.writing.Load(); old != nil && !conn.renewal {
		old.shortenDeadline()
	}
	w.q.signal()
}

// closed reports that the peer closed conn. It is called by the connection's HTTP handler.
func (w *streamWriter) closed(conn *chunkConn) {
	conn.cut()
	w.q.signal()
}

// put queues a message for the next call of Transport.Flush.
func (w *streamWriter) put(m *pb.Message) outcome {
	what := w.q.put(m)
	if what == queued {
		w.p.t.unflushed.add(w)
	}
	return what
}

// flush writes the queued messages if that is possible without blocking, and otherwise wakes the run method.
func (w *streamWriter) flush() {
	done := false
	if w.owner.TryLock() {
		done = w.tryWrite()
		w.owner.Unlock()
	}
	if !done {
		w.q.signal()
	}
}

// tryWrite writes the queued messages without blocking. It returns false if it has left work for the run method.
func (w *streamWriter) tryWrite() (done bool) {
	t, c := w.p.t, w.conn
	if c == nil || c.writer == nil || c.unsent || c.done.Load() || t.conflicts(c.reader) {
		return false
	}
	var small bool
	w.batch, small = w.q.takeIfSmall(w.batch[:0], directBytes)
	if len(w.batch) == 0 {
		return small
	}
	defer w.releaseBatch()
	w.buf = newBatch(w.buf)
	for _, m := range w.batch {
		var err error
		w.buf, err = w.enc.append(w.buf, m)
		if err != nil {
			t.cfg.Metrics.SendFailed(w.p.id)
			c.done.Store(true) // the run method closes the connection and reports the loss
			return false
		}
	}
	w.buf = c.tryWriteBatch(w.buf)
	t.cfg.Metrics.BytesSent(w.p.id, len(w.buf)-chunkFrame)
	return !c.unsent
}

func (w *streamWriter) releaseBatch() {
	w.q.release(w.batch...)
	clear(w.batch)
}

// run writes messages and heartbeats until the peer is stopped.
func (w *streamWriter) run() {
	beat := w.p.t.cfg.Clock.NewTicker(w.p.t.beatInterval())
	defer beat.Stop()
	for {
		select {
		case <-w.p.ctx.Done():
			w.end()
			return
		case <-beat.C():
			w.writeHeartbeat()
		case <-w.q.wake:
			w.writeQueued()
		}
	}
}

func (w *streamWriter) writeHeartbeat() {
	w.owner.Lock()
	defer w.owner.Unlock()
	w.takeAttached()
	if w.conn != nil {
		w.write(nil)
	}
}

// writeQueued writes what the flush method has left, and one batch from the queue.
func (w *streamWriter) writeQueued() {
	w.owner.Lock()
	defer w.owner.Unlock()
	w.takeAttached()
	if w.conn != nil && w.conn.unsent {
		if err := w.conn.writeAll(nil); err != nil {
			w.p.t.cfg.Metrics.SendFailed(w.p.id)
			w.lose(err)
		}
	}
	w.batch = w.q.take(w.batch[:0], batchMessages, batchBytes)
	if len(w.batch) > 0 {
		w.write(w.batch)
		w.releaseBatch()
	}
}

// takeAttached switches to a newly attached connection, or drops the current connection if the peer has closed it.
func (w *streamWriter) takeAttached() {
	w.next.Lock()
	conn := w.next.conn
	w.next.conn = nil
	w.next.Unlock()
	if conn == nil {
		if w.conn != nil && w.conn.done.Load() {
			w.lose(errClosedByPeer)
		}
		return
	}
	t := w.p.t
	if w.conn != nil {
		w.conn.finish()
		t.logger.Warn("closed TCP streaming connection with remote peer", w.fields()...)
		t.cfg.Raft.Unreachable(w.p.id) // messages in flight may be lost
	}
	w.conn, w.enc = conn, encoder{kind: w.kind}
	w.q.setOpen(true)
	w.writing.Store(conn)
	w.p.activity.succeeded()
	t.logger.Info("established TCP streaming connection with remote peer", w.fields()...)
}

// write sends msgs, or a link heartbeat if msgs is empty.
func (w *streamWriter) write(msgs []*pb.Message) {
	t := w.p.t
	if w.conn == nil { // the connection was lost after the messages were queued
		t.cfg.Metrics.SendFailed(w.p.id)
		t.cfg.Raft.Unreachable(w.p.id)
		return
	}
	if t.conflicts(w.conn.reader) { // this member has learned its generation since the stream was opened
		w.lose(errOtherHistory)
		return
	}
	w.buf = newBatch(w.buf)
	if len(msgs) == 0 {
		w.buf = w.enc.appendHeartbeat(w.buf)
	}
	var err error
	for _, m := range msgs {
		if w.buf, err = w.enc.append(w.buf, m); err != nil {
			break
		}
		if len(w.buf) >= batchBytes {
			if w.buf, err = w.conn.writeBatch(w.buf); err != nil {
				break
			}
			t.cfg.Metrics.BytesSent(w.p.id, len(w.buf)-chunkFrame)
			w.buf = newBatch(w.buf)
		}
	}
	if err == nil && len(w.buf) > chunkHead {
		if w.buf, err = w.conn.writeBatch(w.buf); err == nil {
			t.cfg.Metrics.BytesSent(w.p.id, len(w.buf)-chunkFrame)
		}
	}
	if cap(w.buf) > keptBatch {
		w.buf = nil
	}
	if err != nil {
		t.cfg.Metrics.SendFailed(w.p.id)
		w.lose(err)
	}
}

// lose closes the connection and empties the queue.
func (w *streamWriter) lose(err error) {
	w.q.setOpen(false)
	w.writing.Store(nil)
	w.conn.cut()
	w.conn = nil
	w.p.activity.failed(err)
	t := w.p.t
	t.logger.Warn("lost TCP streaming connection with remote peer", append(w.fields(), zap.Error(err))...)
	t.cfg.Raft.Unreachable(w.p.id)
}

// end closes the connections when the peer is stopped.
func (w *streamWriter) end() {
	w.owner.Lock()
	defer w.owner.Unlock()
	w.q.setOpen(false)
	w.next.Lock()
	conn := w.next.conn
	w.next.conn, w.next.ended = nil, true
	w.next.Unlock()
	if conn != nil {
		conn.cut()
	}
	if w.conn != nil {
		w.conn.finish()
		w.p.t.logger.Warn("stopped TCP streaming connection with remote peer", w.fields()...)
	}
}

func (w *streamWriter) fields() []zap.Field {
	return []zap.Field{
		zap.Stringer("stream-writer-type", w.kind),
		zap.Stringer("local-member-id", w.p.t.cfg.ID),
		zap.Stringer("remote-peer-id", w.p.id),
	}
}

// streamList holds the streams that have queued messages and have not been flushed yet. Each is listed at most once.
type streamList struct {
	mu      sync.Mutex
	streams []*streamWriter
}

func (l *streamList) add(w *streamWriter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !w.listed {
		w.listed = true
		l.streams = append(l.streams, w)
	}
}

// next removes and returns the stream that has waited longest, or returns nil if there is none.
func (l *streamList) next() *streamWriter {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.streams) == 0 {
		return nil
	}
	w := l.streams[0]
	w.listed = false
	l.streams = slices.Delete(l.streams, 0, 1)
	return w
}
