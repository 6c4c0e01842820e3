package rafthttp

import (
	"context"
	"net/http"
	"net/url"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
)

// peer is another member: its streams, its pipeline and its state.
type peer struct {
	t        *Transport
	id       base.MemberID
	urls     *urlPicker
	activity *activity
	contact  contact
	records  atomic.Bool // whether the peer understands FormatRecords
	// identity is the one in the peer's latest response to a stream request or a probe. It may be nil.
	identity atomic.Pointer[identity]

	ctx    context.Context // ends when the peer is stopped
	cancel context.CancelFunc

	streams [2]*streamWriter // indexed by streamKind
	readers [2]*streamReader // likewise
	pipe    *pipeline

	// See oneway.go. Both are indexed by the kind of stream.
	cannotRead [2]atomic.Bool // this member's last attempt to read the peer's stream failed
	unread     [2]atomic.Bool // the peer reported the same about this member's stream
}

// newPeer returns a peer. Call its start method to start its goroutines.
func newPeer(t *Transport, id base.MemberID, urls []*url.URL) *peer {
	p := &peer{t: t, id: id, urls: newPicker(urls)}
	p.activity = &activity{id: id, clock: t.cfg.Clock, logger: t.logger, metrics: t.cfg.Metrics, name: t.cfg.Name}
	p.ctx, p.cancel = context.WithCancel(t.ctx)
	p.streams = [2]*streamWriter{newStreamWriter(p, msgAppStream), newStreamWriter(p, messageStream)}
	p.readers = [2]*streamReader{{p: p, kind: msgAppStream}, {p: p, kind: messageStream}}
	p.pipe = newPipeline(t, p.ctx, id, p.urls, p.activity)
	return p
}

// heardHeartbeat is called for each link heartbeat, and marks the peer as active if all four streams are open. A
// failure can be reported after they were established, for example when a dial to the peer's former address times out.
// The peer would otherwise count as inactive for as long as the streams last.
func (p *peer) heardHeartbeat() {
	for kind, w := range p.streams {
		if w.writing.Load() == nil || p.cannotRead[kind].Load() {
			return
		}
	}
	p.activity.succeeded()
}

func (p *peer) start() {
	for _, kind := range []streamKind{msgAppStream, messageStream} {
		p.t.spawn("peer-stream-writer", p.streams[kind].run)
		p.t.spawn("peer-stream-reader", p.readers[kind].run)
	}
	for _, name := range []string{probeStream, probePipeline} {
		p.t.spawn("peer-prober", newProber(p, name).run)
	}
}

// stop ends the peer's goroutines and connections without waiting.
func (p *peer) stop() {
	p.cancel()
	p.activity.end()
}

// send queues a message on the first usable connection. It tries the MsgApp stream (for MsgApp only), then
// the message stream, then the pipeline.
func (p *peer) send(m *pb.Message) {
	what := closed
	if m.GetType() == pb.MsgApp && !p.unread[msgAppStream].Load() {
		what = p.streams[msgAppStream].put(m)
	}
	if what == closed && !p.unread[messageStream].Load() {
		what = p.streams[messageStream].put(m)
	}
	if what == closed {
		what = p.pipe.put(m)
	}
	if what != queued {
		p.t.dropped(p.id, m)
	}
}

// learnFormat stores which snapshot format the peer understands, from the headers of a stream.
func (p *peer) learnFormat(h http.Header) {
	p.records.Store(h.Get(headerSnapshot) == FormatRecords)
}

// dropped reports a message that did not fit into its queue.
func (t *Transport) dropped(id base.MemberID, m *pb.Message) {
	t.cfg.Metrics.SendFailed(id)
	const text = "dropped internal Raft message since sending buffer is full"
	if t.gate.open(text) {
		t.logger.Warn(text,
			zap.Stringer("message-type", m.GetType()), zap.Stringer("local-member-id", t.cfg.ID),
			zap.Stringer("from", base.MemberID(m.GetFrom())), zap.Stringer("remote-peer-id", id))
	}
	t.cfg.Raft.Unreachable(id)
}
