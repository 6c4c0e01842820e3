package rafthttp

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// Paths for raft on the peer port.
const (
	pathRaft     = "/raft"
	pathSnapshot = "/raft/snapshot"
	pathProbing  = "/raft/probing"
	pathStream   = "/raft/stream/"
)

// Handler serves all paths below /raft. Streams hijack their connections.
func (t *Transport) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(pathRaft, t.serveMessage)
	mux.HandleFunc(pathSnapshot, t.serveSnapshot)
	mux.HandleFunc(pathProbing, t.serveProbing)
	mux.HandleFunc(pathStream, t.serveStream)
	return mux
}

// reject sends an error response. Callers pass the same status and text as etcd.
func reject(w http.ResponseWriter, status int, text string) { http.Error(w, text, status) }

// onlyMethod rejects a request with any other method, and reports whether the request may proceed.
func onlyMethod(w http.ResponseWriter, r *http.Request, method string) bool {
	if r.Method == method {
		return true
	}
	w.Header().Set("Allow", method)
	reject(w, http.StatusMethodNotAllowed, "Method Not Allowed")
	return false
}

// sameCluster checks the headers that all peer requests carry, and rejects requests from other clusters.
func (t *Transport) sameCluster(w http.ResponseWriter, r *http.Request) bool {
	if err := t.compatible(r.Header); err != nil {
		t.logRejected("failed version compatibility check", r, zap.Error(err))
		reject(w, http.StatusPreconditionFailed, textIncompatible)
		return false
	}
	if got := r.Header.Get(headerCluster); got != t.cfg.ClusterID.String() {
		t.logRejected("request cluster ID mismatch", r, zap.String("remote-peer-cluster-id", got))
		if t.cfg.Formerly != 0 && got == t.cfg.Formerly.String() {
			w.Header().Set(headerRecovered, t.cfg.Recovered)
		}
		reject(w, http.StatusPreconditionFailed, textClusterMismatch)
		return false
	}
	return t.sameHistory(w, r)
}

// logRejected logs a rejected request, at most once per logInterval.
func (t *Transport) logRejected(text string, r *http.Request, fields ...zap.Field) {
	if !t.gate.open(text) {
		return
	}
	t.logger.Warn(text, append(fields,
		zap.Stringer("local-member-id", t.cfg.ID),
		zap.Stringer("local-member-cluster-id", t.cfg.ClusterID),
		zap.String("local-member-server-version", t.cfg.Version),
		zap.String("local-member-server-minimum-cluster-version", minClusterVersion),
		zap.String("remote-peer-server-name", r.Header.Get(headerFrom)),
		zap.String("remote-peer-server-version", r.Header.Get(headerVersion)),
		zap.String("remote-addr", r.RemoteAddr), zap.String("path", r.URL.Path))...)
}

// posted validates a POST from another member, rejects it if necessary, and remembers the sender's URLs.
// The returned ID is 0 if the sender does not provide an ID.
func (t *Transport) posted(w http.ResponseWriter, r *http.Request) (from base.MemberID, ok bool) {
	if !onlyMethod(w, r, http.MethodPost) {
		return 0, false
	}
	w.Header().Set(headerCluster, t.cfg.ClusterID.String())
	if !t.sameCluster(w, r) {
		return 0, false
	}
	from, err := parseID(r.Header.Get(headerFrom))
	if err != nil {
		return 0, true
	}
	t.AddRemote(from, splitURLs(r.Header.Get(headerURLs)))
	return from, true
}

// serveMessage handles a POST of one raft message.
func (t *Transport) serveMessage(w http.ResponseWriter, r *http.Request) {
	if _, ok := t.posted(w, r); !ok {
		return
	}
	taken := 0
	defer func() { t.posts.give(taken) }()
	b, err := readAll(&deadlineBody{rc: http.NewResponseController(w), body: r.Body, timeout: t.cfg.ReadTimeout},
		r.ContentLength, &t.posts, &taken)
	if err != nil {
		t.logRejected("failed to read Raft message", r, zap.Error(err))
		reject(w, http.StatusBadRequest, "error reading raft message")
		return
	}
	m := new(pb.Message)
	if err := proto.Unmarshal(b, m); err != nil {
		t.logRejected("failed to unmarshal Raft message", r, zap.Error(err))
		reject(w, http.StatusBadRequest, "error unmarshalling raft message")
		return
	}
	from := base.MemberID(m.GetFrom())
	t.cfg.Metrics.BytesReceived(from, len(b))
	if err := t.deliver(m); err != nil {
		t.cfg.Metrics.ReceiveFailed(from)
		t.logRejected("failed to process Raft message", r, zap.Error(err))
		if !errors.Is(err, errRaftQueueFull) {
			w.Header().Set("Connection", "close") // as etcd does
		}
		reject(w, http.StatusInternalServerError, "error processing raft message")
		return
	}
	if p := t.peer(from); p != nil {
		p.contact.noteArrival()
	}
	w.WriteHeader(http.StatusNoContent)
}

// readAll reads a body of at most messageLimit bytes. The claimed argument is the announced length, or negative
// if the length is unknown. Memory is allocated and charged as in readExactly.
func readAll(r io.Reader, claimed int64, a *allowance, taken *int) ([]byte, error) {
	if claimed > messageLimit {
		return nil, errTooLong
	}
	if claimed >= 0 {
		return readExactly(r, nil, uint64(claimed), a, taken)
	}
	var b []byte
	for {
		if len(b) == cap(b) {
			size := max(4096, 2*cap(b))
			if size > messageLimit {
				return nil, errTooLong
			}
			if err := a.take(size, taken); err != nil {
				return nil, err
			}
			b = grown(b, size)
		}
		n, err := r.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
		switch {
		case err == io.EOF:
			return b, nil
		case err != nil:
			return nil, err
		}
	}
}

// deadlineBody is a request's body with a deadline for each read. The body may be long but must not
// stall. The deadline is cleared at the end of the body, because the response may take a while.
type deadlineBody struct {
	rc      *http.ResponseController
	body    io.Reader
	timeout time.Duration
	n       int64           // bytes read
	ctx     context.Context // aborts reading when it ends; may be nil
}

func (s *deadlineBody) Read(b []byte) (int, error) {
	// Servers in tests may not support deadlines.
	if err := s.rc.SetReadDeadline(deadline(s.timeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	// Check the context after setting the deadline, because the interrupt method may have been called before that.
	if s.ctx != nil && s.ctx.Err() != nil {
		return 0, context.Cause(s.ctx)
	}
	n, err := s.body.Read(b)
	s.n += int64(n)
	if err == io.EOF {
		_ = s.rc.SetReadDeadline(time.Time{})
	}
	return n, err
}

// interrupt unblocks a pending read.
func (s *deadlineBody) interrupt() { _ = s.rc.SetReadDeadline(deadline(0)) }

// probeReply is the response to a probe.
type probeReply struct {
	OK  bool
	Now time.Time
}

// serveProbing responds to a probe with this member's time.
func (t *Transport) serveProbing(w http.ResponseWriter, r *http.Request) {
	t.reportUnread(w.Header(), r)
	t.identity().write(w.Header())
	// An error means that the client is gone.
	_ = json.NewEncoder(w).Encode(probeReply{OK: true, Now: t.cfg.Clock.Now()})
}
