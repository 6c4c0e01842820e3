package rafthttp

import (
	"errors"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

// streamWriter writes messages of one kind into the response to the peer's latest GET. While there is no
// such response, its queue is closed and messages use another connection.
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

	// These fields are owned by the run method.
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
			w.takeAttached()
			if w.conn != nil {
				w.write(nil)
			}
		case <-w.q.wake:
			w.takeAttached()
			w.batch = w.q.take(w.batch[:0], batchMessages, batchBytes)
			if len(w.batch) > 0 {
				w.write(w.batch)
				w.q.release(w.batch...)
				clear(w.batch)
			}
		}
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
