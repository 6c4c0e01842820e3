package rafthttp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
)

// snapshotReplyLimit limits the time between the last byte of a snapshot and the response. It is long
// because the receiver makes the whole snapshot durable in that time.
const snapshotReplyLimit = 10 * time.Minute

var (
	errReplyLate   = errors.New("the peer did not respond after the end of the snapshot")
	errEndedByPeer = errors.New("the peer ended the snapshot")
)

// SendSnapshot sends a snapshot and waits until the peer has stored it. The body function runs on its own
// goroutine and must not pause for five seconds or more. If that function returns an error, the request is
// aborted, so the peer never stores an incomplete snapshot. The result is also reported to Raft.SnapshotSent.
// The error matches errs.ErrOtherHistory if the peer rejected the snapshot for that reason.
func (t *Transport) SendSnapshot(ctx context.Context, m *pb.Message, format string, body func(io.Writer) error) error {
	id := base.MemberID(m.GetTo())
	p := t.peer(id)
	if p == nil || !t.enter() {
		t.cfg.Raft.SnapshotSent(id, false)
		return fmt.Errorf("send snapshot to %s: %w", id, errUnknown)
	}
	defer t.mu.running.Done()
	start := t.cfg.Clock.Now()
	fields := []zap.Field{zap.Uint64("snapshot-index", m.GetSnapshot().GetMetadata().GetIndex()),
		zap.Stringer("remote-peer-id", id), zap.String("format", format)}
	t.logger.Info("sending database snapshot", fields...)
	t.cfg.Metrics.SnapshotSending(id, 1)
	sent, err := p.sendSnapshot(ctx, m, format, body)
	t.cfg.Metrics.SnapshotSending(id, -1)
	fields = append(fields, zap.Int64("bytes", sent))
	if err != nil {
		t.logger.Warn("failed to send database snapshot", append(fields, zap.Error(err))...)
		t.cfg.Metrics.SnapshotSent(id, 0, false)
		t.cfg.Metrics.SendFailed(id)
		p.activity.failed(fmt.Errorf("failed to send a snapshot to %s (%w)", id, err))
		t.cfg.Raft.Unreachable(id)
		t.cfg.Raft.SnapshotSent(id, false)
		return fmt.Errorf("send snapshot to %s: %w", id, err)
	}
	p.activity.succeeded()
	t.cfg.Metrics.SnapshotSent(id, t.cfg.Clock.Now().Sub(start), true)
	t.cfg.Metrics.BytesSent(id, int(sent))
	t.cfg.Raft.SnapshotSent(id, true)
	t.logger.Info("sent database snapshot", fields...)
	return nil
}

// sendSnapshot makes the request and returns the number of body bytes sent.
func (p *peer) sendSnapshot(
	ctx context.Context,
	m *pb.Message,
	format string,
	body func(io.Writer) error,
) (int64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.ctx, func() { cancel(errStopped) })()
	envelope, err := appendMessageFrame(nil, m)
	if err != nil {
		return 0, err
	}
	if len(envelope)-8 > envelopeLimit {
		return 0, errTooLong
	}
	pr, pw := io.Pipe()
	u := p.urls.pick()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, at(u, pathSnapshot), pr)
	if err != nil {
		return 0, err
	}
	p.t.setHeaders(req.Header)
	req.Header.Set("Content-Type", "application/octet-stream")
	if format != FormatDB {
		req.Header.Set(headerSnapshot, format)
	}
	src := &snapshotSource{
		pipe:      pw,
		envelope:  envelope,
		body:      body,
		responded: make(chan struct{}),
		ended:     make(chan struct{}),
	}
	if !p.t.spawn("peer-snapshot", func() { src.run(p.t.cfg.Clock, cancel) }) {
		return 0, errStopped
	}
	resp, err := p.t.snapshots.RoundTrip(req)
	if err == nil {
		err = p.t.checkResponseWithTimeout(ctx, p.id, resp)
		if err != nil && resp.Header.Get(headerRejection) == rejectionOtherHistory {
			err = otherHistoryError{err}
		}
	} else if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	close(src.responded)
	_ = pr.CloseWithError(errEndedByPeer)
	<-src.ended
	if src.err != nil && (err == nil || !src.cut) {
		err = src.err // the body failed first or is incomplete
	}
	if err != nil {
		p.urls.failed(u)
	}
	return src.sent, err
}

// otherHistoryError makes a peer's rejection match errs.ErrOtherHistory. It adds no text, because the rejection
// already quotes the peer's explanation.
type otherHistoryError struct{ error }

func (otherHistoryError) Is(target error) bool { return target == errs.ErrOtherHistory }

// checkResponseWithTimeout calls checkResponse with ReadTimeout as the time limit.
func (t *Transport) checkResponseWithTimeout(ctx context.Context, id base.MemberID, resp *http.Response) error {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.ReadTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { resp.Body.Close() })()
	defer resp.Body.Close()
	return t.checkResponse(id, resp)
}

// snapshotSource writes a snapshot into the pipe that is the request's body.
type snapshotSource struct {
	pipe      *io.PipeWriter
	envelope  []byte
	body      func(io.Writer) error
	responded chan struct{} // closed when the request has ended

	ended chan struct{} // closed when the run method returns; the fields below are then final
	sent  int64
	cut   bool  // the request ended before the body
	err   error // error from writing the body
}

// Write implements io.Writer and counts bytes.
func (s *snapshotSource) Write(b []byte) (int, error) {
	n, err := s.pipe.Write(b)
	s.sent += int64(n)
	s.cut = s.cut || err != nil
	return n, err
}

// run writes the body, then waits up to snapshotReplyLimit for the response.
func (s *snapshotSource) run(clk clock.Clock, cancel context.CancelCauseFunc) {
	defer close(s.ended)
	w := bufio.NewWriterSize(s, wireBuffer)
	// Errors of Write are returned by Flush.
	_, _ = w.Write(s.envelope)
	s.err = s.body(w)
	if s.err == nil {
		s.err = w.Flush()
	}
	// If s.err is not nil, the reader gets that error instead of io.EOF.
	_ = s.pipe.CloseWithError(s.err)
	if s.err != nil {
		return
	}
	late := clk.NewTimer(snapshotReplyLimit)
	defer late.Stop()
	select {
	case <-late.C():
		cancel(errReplyLate)
	case <-s.responded:
	}
}
