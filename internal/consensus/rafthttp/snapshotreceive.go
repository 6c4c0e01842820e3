package rafthttp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// incoming admits one snapshot at a time, because each one takes as much disk space as the whole store.
// A snapshot of a later term cancels the one in progress.
type incoming struct {
	mu     sync.Mutex
	term   uint64                  // term of the snapshot being received
	cancel context.CancelCauseFunc // nil if no snapshot is being received
	ended  chan struct{}           // closed when the transfer has ended
}

var (
	errBusy      = errors.New("another snapshot is being received")
	errOvertaken = errors.New("a snapshot of a later term took its place")
)

// begin starts receiving a snapshot. If a snapshot from an earlier term is in progress, begin cancels it and
// waits for it to end. The caller must call the returned function when it is done.
func (in *incoming) begin(ctx context.Context, term uint64) (context.Context, func(), error) {
	for {
		in.mu.Lock()
		if in.cancel == nil {
			ctx, cancel := context.WithCancelCause(ctx)
			ended := make(chan struct{})
			in.term, in.cancel, in.ended = term, cancel, ended
			in.mu.Unlock()
			return ctx, func() {
				in.mu.Lock()
				in.cancel = nil
				in.mu.Unlock()
				cancel(nil)
				close(ended)
			}, nil
		}
		if term <= in.term {
			in.mu.Unlock()
			return nil, nil, errBusy
		}
		in.cancel(errOvertaken)
		ended := in.ended
		in.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}
}

// readEnvelope reads the message before a snapshot's body.
func readEnvelope(r io.Reader, a *allowance) (m *pb.Message, n int, err error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, 0, err
	}
	size := binary.BigEndian.Uint64(head[:])
	if size > envelopeLimit {
		return nil, 0, fmt.Errorf("%w: %d bytes", errTooLong, size)
	}
	taken := 0
	defer func() { a.give(taken) }()
	b, err := readExactly(r, nil, size, a, &taken)
	if err != nil {
		return nil, 0, err
	}
	m = new(pb.Message)
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errMessage, err)
	}
	return m, len(b) + 8, nil
}

// serveSnapshot handles the POST of a snapshot. The body is the raft message followed by the data.
// The response is sent once the data is durable and raft has the message.
func (t *Transport) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	from, ok := t.posted(w, r)
	if !ok {
		return
	}
	body := &deadlineBody{rc: http.NewResponseController(w), body: r.Body, timeout: t.cfg.ReadTimeout}
	m, n, err := readEnvelope(body, &t.posts)
	if err != nil {
		t.logRejected("failed to decode Raft message", r, zap.Error(err))
		reject(w, http.StatusBadRequest, fmt.Sprintf("failed to decode raft message (%v)", err))
		return
	}
	t.cfg.Metrics.BytesReceived(from, n)
	body.n = 0
	meta := m.GetSnapshot().GetMetadata()
	if m.GetType() != pb.MsgSnap || meta.GetIndex() == 0 || meta.GetTerm() == 0 || m.GetTerm() == 0 {
		t.logRejected("unexpected Raft message type", r, zap.Stringer("message-type", m.GetType()))
		reject(w, http.StatusBadRequest, "wrong raft message type")
		return
	}
	if !t.enter() {
		reject(w, http.StatusInternalServerError, fmt.Sprintf("failed to process raft message (%v)", errStopped))
		return
	}
	defer t.mu.running.Done()
	if err := t.receiveSnapshot(r, from, m, body); err != nil {
		t.cfg.Metrics.ReceiveFailed(from)
		if errors.Is(err, errs.ErrOtherHistory) {
			w.Header().Set(headerRejection, rejectionOtherHistory)
		}
		reject(w, http.StatusInternalServerError, err.Error())
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// receiveSnapshot stores the body and steps the message. The text of its error becomes the body of the response.
func (t *Transport) receiveSnapshot(r *http.Request, from base.MemberID, m *pb.Message, body *deadlineBody) error {
	start := t.cfg.Clock.Now()
	fields := []zap.Field{zap.Stringer("local-member-id", t.cfg.ID), zap.Stringer("remote-snapshot-sender-id", from),
		zap.Uint64("incoming-snapshot-index", m.GetSnapshot().GetMetadata().GetIndex())}
	if err := t.addressed(m); err != nil { // check before storing the data
		t.logRejected("failed to process Raft message", r, zap.Error(err))
		return fmt.Errorf("failed to process raft message (%w)", err)
	}
	t.cfg.Metrics.SnapshotReceiving(from, 1)
	defer t.cfg.Metrics.SnapshotReceiving(from, -1)
	t.logger.Info("receiving database snapshot", fields...)
	if err := t.storeSnapshot(r, m, body); err != nil {
		t.cfg.Metrics.SnapshotReceived(from, 0, false)
		t.logger.Warn("failed to save incoming database snapshot", append(fields, zap.Error(err))...)
		return fmt.Errorf("failed to save KV snapshot (%w)", err)
	}
	t.cfg.Metrics.BytesReceived(from, int(body.n))
	t.logger.Info(
		"received and saved database snapshot",
		append(fields, zap.Int64("incoming-snapshot-size-bytes", body.n))...)
	err := t.addressed(m)
	if err == nil {
		err = t.step(m)
	}
	if err != nil {
		t.cfg.Metrics.SnapshotReceived(from, 0, false)
		t.logger.Warn("failed to process Raft message", append(fields, zap.Error(err))...)
		return fmt.Errorf("failed to process raft message (%w)", err)
	}
	t.cfg.Metrics.SnapshotReceived(from, t.cfg.Clock.Now().Sub(start), true)
	return nil
}

// storeSnapshot waits for an earlier snapshot to end and passes the body to Snapshots.
func (t *Transport) storeSnapshot(r *http.Request, m *pb.Message, body *deadlineBody) error {
	ctx, end, err := t.incoming.begin(r.Context(), m.GetTerm())
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(errStopped) })()
	// Canceling ctx also unblocks a pending read.
	defer context.AfterFunc(ctx, body.interrupt)()
	body.ctx = ctx
	return t.cfg.Snapshots.Receive(ctx, m, r.Header.Get(headerSnapshot), body)
}
