package rafthttp

import (
	"errors"
	"net"
	"net/http"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base/socket"
)

// serveStream handles a GET for a stream. The order of the checks, the statuses and the texts are
// etcd's. A 410 makes the other member exit for good, so only removed members get it.
func (t *Transport) serveStream(w http.ResponseWriter, r *http.Request) {
	if !onlyMethod(w, r, http.MethodGet) {
		return
	}
	h := w.Header()
	h.Set(headerVersion, t.cfg.Version)
	h.Set(headerCluster, t.cfg.ClusterID.String())
	h.Set(headerSnapshot, FormatRecords)
	t.identity().write(h)
	if !t.sameCluster(w, r) {
		return
	}
	kind := msgAppStream
	switch path.Dir(r.URL.Path) {
	case msgAppStream.path():
	case messageStream.path():
		kind = messageStream
	default:
		t.logRejected("ignored unexpected streaming request path", r)
		reject(w, http.StatusNotFound, "invalid path")
		return
	}
	from, err := parseID(path.Base(r.URL.Path))
	if err != nil {
		t.logRejected("failed to parse path into ID", r, zap.Error(err))
		reject(w, http.StatusNotFound, "invalid from")
		return
	}
	if t.cfg.Raft.IsRemoved(from) {
		t.logRejected("rejected stream from remote peer because it was removed", r, zap.Stringer("remote-peer-id-from", from))
		reject(w, http.StatusGone, "removed member")
		return
	}
	p := t.peer(from)
	if p == nil {
		// This member may be lagging and may not know the sender yet.
		t.AddRemote(from, splitURLs(r.Header.Get(headerURLs)))
		t.logRejected("failed to find remote peer in cluster", r, zap.Stringer("remote-peer-id-from", from))
		reject(w, http.StatusNotFound, "error sender not found")
		return
	}
	if to := r.Header.Get(headerTo); to != t.cfg.ID.String() {
		t.logRejected("ignored streaming request; ID mismatch", r, zap.String("remote-peer-id-header", to))
		reject(w, http.StatusPreconditionFailed, "to field mismatch")
		return
	}
	p.learnFormat(r.Header)
	t.serveConn(w, p, kind, r.Header)
}

// serveConn passes the connection to the peer's stream writer and waits until the connection ends.
func (t *Transport) serveConn(w http.ResponseWriter, p *peer, kind streamKind, request http.Header) {
	if !t.enter() {
		reject(w, http.StatusServiceUnavailable, errStopped.Error())
		return
	}
	defer t.mu.running.Done()
	h := w.Header().Clone()
	hijacked, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		t.logger.Error("failed to take over the HTTP connection for a stream", zap.Error(err))
		reject(w, http.StatusInternalServerError, "streams need a connection of their own")
		return
	}
	if err := limitRetransmission(hijacked, t.cfg.WriteTimeout); err != nil {
		t.logger.Debug("failed to limit retransmissions on a stream", zap.Error(err))
	}
	conn := &chunkConn{Conn: socket.Wrap(hijacked), timeout: t.cfg.WriteTimeout, reader: parseIdentity(request)}
	conn.writer = socket.NewWriter(conn.Conn)
	conn.renewal = request.Get(headerRenewal) != ""
	if err := conn.startResponse(h, t.cfg.Clock.Now()); err != nil {
		conn.cut()
		return
	}
	sw := p.streams[kind]
	sw.attach(conn)
	// The client sends nothing more, so a read returns at the end of the connection. Some listeners
	// set read deadlines: ignore those.
	var b [1]byte
	for {
		_, err := conn.Read(b[:])
		var ne net.Error
		if conn.done.Load() || !errors.As(err, &ne) || !ne.Timeout() {
			break
		}
	}
	sw.closed(conn)
}
