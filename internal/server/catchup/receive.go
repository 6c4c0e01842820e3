package catchup

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
)

// Received is a state of another member. It is durable and its index is built, but it is not
// in use. Its owner must pass it to Incoming.Commit or Manager.Discard.
type Received struct {
	Position
	Incoming *transfer.Incoming
	Store    *mvcc.Store  // opened on Incoming.Log
	Leases   *lease.Store // with their keys
}

// Position is the last entry that a state contains.
type Position struct {
	Index base.Index
	Term  base.Term
}

func positionOf(s *pb.Snapshot) Position {
	return Position{base.Index(s.GetMetadata().GetIndex()), base.Term(s.GetMetadata().GetTerm())}
}

// Receive stores the state that comes with a MsgSnap. It returns when the state is durable
// and ready to be installed; then the message is to be given to raft. Nothing has changed
// until raft decides.
func (m *Manager) Receive(ctx context.Context, msg *pb.Message, format string, body io.Reader) error {
	select {
	case m.receives <- struct{}{}:
		defer func() { <-m.receives }()
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-m.Life.Done():
		return errs.ErrStopped
	}
	at := positionOf(msg.GetSnapshot())
	if at.Index <= m.Member.Applied() {
		_, err := io.Copy(io.Discard, body) // raft will ignore it
		return err
	}
	err := m.store(ctx, msg, format, body)
	if err != nil {
		m.Replica.SnapshotNotReceived(at.Index)
	}
	if errors.Is(err, vfs.ErrNoSpace) && m.FreeSpace != nil {
		m.FreeSpace()
	}
	return err
}

// store receives a state and keeps it until raft decides.
func (m *Manager) store(ctx context.Context, msg *pb.Message, format string, body io.Reader) error {
	in, err := transfer.Receive(ctx, m.Transfer, msg, format, body)
	if err != nil {
		return err
	}
	r := &Received{Position: positionOf(msg.GetSnapshot()), Incoming: in}
	if err := m.prepare(r); err != nil {
		m.Discard(r)
		return err
	}
	if surplus := m.pending.add(r); surplus != nil {
		m.Discard(surplus)
	}
	return nil
}

// prepare does all that can be done before the state is in use, so that installing it takes
// a moment only.
func (m *Manager) prepare(r *Received) (err error) {
	// Stores of its own show now what could not be restored later.
	s := state.Machine{
		Leases:  m.Machine.Leases.Like(),
		Members: m.Machine.Members.Like(),
		Alarms:  alarm.NewStore(),
		Auth:    auth.NewStore(),
	}
	if _, err := s.Restore(r.Incoming.Checkpoint.Sections); err != nil {
		return err
	}
	if err := m.Member.CheckVersion(s.Members.Version()); err != nil {
		return err
	}
	if s.KV, err = r.Incoming.Open(mvcc.Config{Logger: m.Logger, HashMaxBytes: m.HashBytes}); err != nil {
		return err
	}
	if err := m.checkHistory(s.KV); err != nil {
		return err
	}
	s.AttachLeases()
	r.Store, r.Leases = s.KV, s.Leases
	return nil
}

// Take returns the state that was received with a snapshot, for its installation; nil if there is
// none. It deletes other states that are not newer.
func (m *Manager) Take(s *pb.Snapshot) *Received {
	r := m.pending.take(positionOf(s))
	for _, old := range m.pending.takeUpTo(positionOf(s).Index) {
		m.discardLater(old)
	}
	return r
}

// Ignore deletes the state that was received with a snapshot, in the background: raft does
// not need it. It does not block.
func (m *Manager) Ignore(s *pb.Snapshot) {
	if r := m.pending.take(positionOf(s)); r != nil {
		m.discardLater(r)
	}
}

func (m *Manager) discardLater(r *Received) {
	if !m.Life.Go("discard state", func() { m.Discard(r) }) {
		m.pending.add(r) // Close deletes it
	}
}

// Discard deletes a state that was not committed.
func (m *Manager) Discard(r *Received) {
	if err := r.Incoming.Discard(); err != nil {
		m.Logger.Warn("failed to remove a received state that is not needed; the next start tries again",
			zap.String("directory", r.Incoming.Dir), zap.Error(err))
	}
}

// maxPending states wait for raft's decision at most. Raft decides about one before the next
// is sent, so more are left from messages that got lost.
const maxPending = 3

// pending are the received states that raft has not decided about, oldest first.
type pending struct {
	mu     sync.Mutex
	states []*Received
	closed bool
}

// add keeps r. It returns the state that has to be discarded, if any. A repeated state is kept
// too: raft may have accepted the first message, and ignore the second.
func (p *pending) add(r *Received) (surplus *Received) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return r
	}
	p.states = append(p.states, r)
	if len(p.states) > maxPending {
		surplus, p.states = p.states[0], p.states[1:]
	}
	return surplus
}

// take removes the state of a position and returns it, nil if there is none.
func (p *pending) take(at Position) *Received {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, r := range p.states {
		if r.Position == at {
			p.states = append(p.states[:i], p.states[i+1:]...)
			return r
		}
	}
	return nil
}

// takeUpTo removes the states at or below an index and returns them.
func (p *pending) takeUpTo(index base.Index) (taken []*Received) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.states = slices.DeleteFunc(p.states, func(r *Received) bool {
		if r.Index <= index {
			taken = append(taken, r)
		}
		return r.Index <= index
	})
	return taken
}

// close removes all states and returns them. No state can be added any more.
func (p *pending) close() []*Received {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.states
	p.states, p.closed = nil, true
	return all
}
