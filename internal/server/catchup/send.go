package catchup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/revlog"
)

// sendsAtOnce is how many members can be sent a snapshot concurrently.
const sendsAtOnce = 2

// Send sends a snapshot to msg.To in the background, as replica.Snapshots.SendSnapshot requires. It does not
// block. After a failed transfer, the next transfer to that member is delayed, which looks like a slow transfer to
// raft.
func (m *Manager) Send(msg *pb.Message) {
	to := base.MemberID(msg.GetTo())
	delay, ok := m.retries.begin(to, m.cfg.Clock.Now())
	if ok && m.cfg.Life.Go("send state", func() { m.sendAfter(delay, msg, to) }) {
		return
	}
	m.cfg.Replica.SnapshotSent(to, false)
}

func (m *Manager) sendAfter(delay time.Duration, msg *pb.Message, to base.MemberID) {
	if delay > 0 && !m.cfg.Life.Sleep(m.cfg.Life.Context(), delay) {
		return
	}
	start := m.cfg.Clock.Now()
	sent := false
	if m.recipients.begin(to) {
		sent = m.send(msg, to)
		m.recipients.end(to, sent, m.cfg.Clock.Now())
	} else {
		m.cfg.Replica.SnapshotSent(to, false)
	}
	m.retries.end(to, sent, start, m.cfg.Clock.Now())
}

func (m *Manager) send(msg *pb.Message, to base.MemberID) (ok bool) {
	select {
	case m.sends <- struct{}{}:
		defer func() { <-m.sends }()
	case <-m.cfg.Life.Done():
		return false
	}
	ctx, format := m.cfg.Life.Context(), m.cfg.Peers.SnapshotFormat(to)
	st, release, err := m.captureForMember(ctx)
	if err == nil {
		defer release()
		msg, err = describe(msg, st, format)
	}
	if err != nil {
		if !m.cfg.Life.Stopping() {
			m.cfg.Logger.Error("failed to send a snapshot", zap.Stringer("to", to), zap.Error(err))
		}
		m.cfg.Replica.SnapshotSent(to, false)
		return false
	}
	// Keep pacing until the response arrives, because the receiver's last syncs may hit a device that we share.
	defer m.startPacing()()
	err = m.cfg.Peers.SendSnapshot(ctx, msg, format, func(w io.Writer) error { return m.write(ctx, w, format, st) })
	if _, damaged := errors.AsType[*revlog.CorruptError](err); damaged {
		m.cfg.Replica.CannotSendSnapshot(to)
	}
	if errors.Is(err, errs.ErrOtherHistory) {
		m.cfg.Replica.SnapshotRejected(to)
	}
	return err == nil
}

var errOutvoted = errors.New("this member sends no snapshots, because its data differs from the majority's")

// captureForMember captures the state, unless it is known to be wrong.
func (m *Manager) captureForMember(ctx context.Context) (st *transfer.State, release func(), err error) {
	if m.cfg.IsOutvoted != nil && m.cfg.IsOutvoted() {
		return nil, nil, errOutvoted
	}
	return m.cfg.Member.Capture(ctx)
}

// Write writes a snapshot in the records format for a member that has requested it. It first calls the begin
// function with the message for transfer.Receive. It paces the transfer and holds the log as Send does.
func (m *Manager) Write(ctx context.Context, w io.Writer, to base.MemberID, begin func(*pb.Message) error) (err error) {
	if !m.recipients.begin(to) {
		return fmt.Errorf("the state is being sent to %s already", to)
	}
	defer func() { m.recipients.end(to, err == nil, m.cfg.Clock.Now()) }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.cfg.Life.Context(), cancel)()
	done := make(chan error)
	// Shutdown waits for this goroutine, which reads the revision log.
	if !m.cfg.Life.Go("write state", func() { done <- m.writeCaptured(ctx, w, begin) }) {
		return errs.ErrStopped
	}
	return <-done
}

func (m *Manager) writeCaptured(ctx context.Context, w io.Writer, begin func(*pb.Message) error) error {
	st, release, err := m.captureForMember(ctx)
	if err != nil {
		return err
	}
	defer release()
	msg, err := describe(&pb.Message{}, st, transfer.FormatRecords)
	if err == nil {
		err = begin(msg)
	}
	if err != nil {
		return err
	}
	end := m.startPacing()
	defer end()
	return m.write(ctx, w, transfer.FormatRecords, st)
}

// describe returns a copy of msg that describes the snapshot actually being sent. The snapshot may be newer
// than raft asked for but never older, or raft would believe that the member has more than it received.
func describe(msg *pb.Message, st *transfer.State, format string) (*pb.Message, error) {
	ck := &st.Checkpoint
	if asked := msg.GetSnapshot().GetMetadata().GetIndex(); uint64(ck.Applied) < asked {
		return nil, fmt.Errorf("the state is of index %d, raft asked for %d", ck.Applied, asked)
	}
	if term := msg.GetTerm(); term != 0 && uint64(ck.AppliedTerm) > term {
		return nil, fmt.Errorf("the state is of term %d, and this member was the leader of term %d", ck.AppliedTerm, term)
	}
	conf := new(pb.ConfState)
	if err := proto.Unmarshal(ck.ConfState, conf); err != nil {
		return nil, err
	}
	out, _ := proto.Clone(msg).(*pb.Message)
	out.Snapshot = &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: proto.Uint64(uint64(ck.Applied)), Term: proto.Uint64(uint64(ck.AppliedTerm)), ConfState: conf,
	}}
	if format == transfer.FormatDB {
		data, err := transfer.MembershipData(st)
		if err != nil {
			return nil, err
		}
		out.Snapshot.Data = data
	}
	return out, nil
}

func (m *Manager) write(ctx context.Context, w io.Writer, format string, st *transfer.State) error {
	if format == transfer.FormatRecords {
		return transfer.WriteRecords(ctx, w, st, m.awaitPace)
	}
	return transfer.WriteDB(ctx, w, transfer.DBOptions{StorageVersion: m.cfg.Member.StorageVersion()}, st, m.awaitPace)
}

// startPacing registers a transfer with the pacer until the returned function is called.
func (m *Manager) startPacing() (end func()) {
	m.pace.begin(m.cfg.Clock.Now())
	return func() { m.pace.end(m.cfg.Clock.Now()) }
}

// awaitPace waits until the given number of bytes may be sent.
func (m *Manager) awaitPace(bytes int) {
	if wait := m.pace.reserve(m.cfg.Clock.Now(), bytes); wait > 0 {
		m.cfg.Life.Sleep(m.cfg.Life.Context(), wait)
	}
}

// ObserveWrite records the latency of a write as its client saw it. The transfer rate adapts to these latencies.
func (m *Manager) ObserveWrite(now time.Time, took time.Duration) { m.pace.observe(now, took) }
