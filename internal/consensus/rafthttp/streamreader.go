package rafthttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// streamReader requests one stream from the peer and steps its messages into raft. It reconnects whenever
// the stream ends.
type streamReader struct {
	p    *peer
	kind streamKind
	last time.Time // time of the most recent dial
	// lent is the stream's pump while it is in Raft.Process, and nil otherwise.
	lent atomic.Pointer[pump]
}

// redialInterval is the time between two dials of one stream. There is no backoff: a restarted
// member should be connected at once, and a refused dial is cheap.
const redialInterval = 100 * time.Millisecond

// maxErrorBody limits how much of an error response's body is read.
const maxErrorBody = 4 << 10

// Errors of a dial that need special handling.
var (
	errUnsupported = errors.New("the peer's version does not support this stream")
	errGone        = errors.New("the peer says that this member was removed")
	errStreamEnded = errors.New("the stream ended before its replacement was dialed")
)

// run returns when the peer is stopped or reports that this member was removed.
func (r *streamReader) run() {
	for r.awaitRedial() {
		// A session only dials, and leaves the messages to a pump, so it is safe to dial again after a panic.
		err := r.p.t.cfg.Guard.Do("peer stream", r.session)
		r.p.cannotRead[r.kind].Store(true)
		if errors.Is(err, errGone) {
			r.p.t.reportRemoved(r.p.id)
			return
		}
	}
}

// awaitRedial waits until the next dial is due. It returns false if the peer was stopped.
func (r *streamReader) awaitRedial() bool {
	clk := r.p.t.cfg.Clock
	if wait := r.last.Add(redialInterval).Sub(clk.Now()); !r.last.IsZero() && wait > 0 {
		timer := clk.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-timer.C():
		case <-r.p.ctx.Done():
		}
	}
	r.last = clk.Now()
	return r.p.ctx.Err() == nil
}

// session dials one connection and reads from it, and from its replacements, until the stream ends.
func (r *streamReader) session() error {
	t := r.p.t
	// Cancel the requests however the session ends.
	ctx, cancel := context.WithCancel(r.p.ctx)
	defer cancel()
	s, err := r.open(ctx, false)
	if err != nil {
		if r.p.ctx.Err() == nil && !errors.Is(err, errUnsupported) {
			r.p.activity.failed(fmt.Errorf("failed to dial %s on %s (%w)", r.p.id, r.kind, err))
		}
		return err
	}
	r.p.cannotRead[r.kind].Store(false)
	r.p.contact.noteArrival()
	r.p.activity.succeeded()
	t.logger.Info("established TCP streaming connection with remote peer", r.fields()...)
	for s != nil {
		s, err = r.follow(ctx, s)
	}
	if r.p.ctx.Err() != nil {
		return err
	}
	t.logger.Warn("lost TCP streaming connection with remote peer", append(r.fields(), zap.Error(err))...)
	if err != io.EOF {
		r.p.activity.failed(fmt.Errorf("failed to read %s on %s (%w)", r.p.id, r.kind, err))
	}
	return err
}

// dial requests the stream and checks the response.
func (r *streamReader) dial(ctx context.Context, renewal bool) (*http.Response, error) {
	t := r.p.t
	u := r.p.urls.pick()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at(u, r.kind.path()+"/"+t.cfg.ID.String()), nil)
	if err != nil {
		r.p.urls.failed(u)
		return nil, err
	}
	t.setHeaders(req.Header)
	req.Header.Set(headerTo, r.p.id.String())
	req.Header.Set(headerSnapshot, FormatRecords)
	if renewal {
		req.Header.Set(headerRenewal, "1")
	}
	resp, err := t.streams.RoundTrip(req)
	if err != nil {
		r.p.urls.failed(u)
		return nil, err
	}
	// Without a recent version, the server is either too old for streams or not a member at all.
	remote, err := parseRelease(resp.Header.Get(headerVersion))
	if err != nil || remote.less(oldestStreams) {
		err = errUnsupported
	} else {
		// Error responses carry the header too. A joining member may know no peers yet and need a
		// snapshot to learn them.
		if resp.Header.Get(headerCluster) == t.cfg.ClusterID.String() {
			r.p.learnFormat(resp.Header)
			r.p.identity.Store(parseIdentity(resp.Header))
		}
		if resp.StatusCode != http.StatusOK {
			err = r.statusError(resp)
		}
	}
	if err != nil {
		resp.Body.Close()
		r.p.urls.failed(u)
		return nil, err
	}
	return resp, nil
}

// statusError returns the error for a status other than 200.
func (r *streamReader) statusError(resp *http.Response) error {
	t := r.p.t
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	if err != nil {
		return fmt.Errorf("read the error response: %w", err)
	}
	reason := strings.TrimSuffix(string(text), "\n")
	switch resp.StatusCode {
	case http.StatusGone:
		// This is final, so it must come from a member of this cluster.
		if resp.Header.Get(headerCluster) == t.cfg.ClusterID.String() {
			return errGone
		}
	case http.StatusPreconditionFailed:
		t.logIgnored(r.p.id, reason, resp.Header)
	}
	return fmt.Errorf("the peer responded with %d %q", resp.StatusCode, reason)
}

func (r *streamReader) fields() []zap.Field {
	return []zap.Field{
		zap.Stringer("stream-reader-type", r.kind),
		zap.Stringer("local-member-id", r.p.t.cfg.ID),
		zap.Stringer("remote-peer-id", r.p.id),
	}
}
