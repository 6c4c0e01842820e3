package catchup

import (
	"context"
	"errors"
	"fmt"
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

// Received is a snapshot from another member. It is durable and indexed, but not yet in use. Its owner must
// pass it to Incoming.Commit or Manager.Discard.
type Received struct {
	Position
	Incoming *transfer.Incoming
	Store    *mvcc.Store  // opened on Incoming.Log
	Leases   *lease.Store // with their keys already attached
}

// Position is the last entry that a snapshot contains.
type Position struct {
	Index base.Index
	Term  base.Term
}

func positionOf(s *pb.Snapshot) Position {
	return Position{base.Index(s.GetMetadata().GetIndex()), base.Term(s.GetMetadata().GetTerm())}
}

// Receive stores the snapshot that accompanies a MsgSnap. It returns when the snapshot is durable and ready to
// install, and the caller must then pass the message to raft. The member's state does not change until raft
// accepts it.
func (m *Manager) Receive(ctx context.Context, msg *pb.Message, format string, body io.Reader) error {
	select {
	case m.receives <- struct{}{}:
		defer func() { <-m.receives }()
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-m.cfg.Life.Done():
		return errs.ErrStopped
	}
	at := positionOf(msg.GetSnapshot())
	if at.Index <= m.cfg.Member.Applied() {
		_, err := io.Copy(io.Discard, body) // raft will ignore this snapshot
		return err
	}
	err := m.store(ctx, msg, format, body)
	if err != nil {
		m.cfg.Replica.SnapshotNotReceived(at.Index)
	}
	if errors.Is(err, vfs.ErrNoSpace) && m.cfg.FreeSpace != nil {
		m.cfg.FreeSpace()
	}
	return err
}

// store receives a snapshot and keeps it until raft accepts or ignores it.
func (m *Manager) store(ctx context.Context, msg *pb.Message, format string, body io.Reader) error {
	in, err := transfer.Receive(ctx, m.cfg.Transfer, msg, format, body)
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

// prepare does as much work as possible ahead of time, so that installing the snapshot is quick.
func (m *Manager) prepare(r *Received) (err error) {
	// Restoring into scratch stores detects problems now rather than during the installation.
	s := state.Machine{
		Leases:  m.cfg.Machine.Leases.Like(),
		Members: m.cfg.Machine.Members.Like(),
		Alarms:  alarm.NewStore(),
		Auth:    auth.NewStore(),
	}
	if _, err := s.Restore(r.Incoming.Checkpoint.Sections); err != nil {
		return err
	}
	if err := s.Generation.Restore(r.Incoming.Checkpoint); err != nil {
		return err
	}
	if theirs, ours := s.Generation.Lineage(), m.cfg.Machine.Generation.Lineage(); theirs.Unrelated(ours) {
		return fmt.Errorf("the snapshot belongs to generation %s, but this member to generation %s", theirs.ID, ours.ID)
	}
	if err := m.cfg.Member.CheckVersion(s.Members.Version()); err != nil {
		return err
	}
	kv := mvcc.Config{Logger: m.cfg.Logger, HashMaxBytes: m.cfg.HashBytes, RunBytes: m.cfg.RunBytes}
	if s.KV, err = r.Incoming.Open(kv); err != nil {
		return err
	}
	if err := m.checkHistory(s.KV); err != nil {
		return err
	}
	s.AttachLeases()
	r.Store, r.Leases = s.KV, s.Leases
	return nil
}

// Take returns the data received for snapshot s so that it can be installed, or nil if there is none. It
// deletes other pending snapshots that are not newer than s.
func (m *Manager) Take(s *pb.Snapshot) *Received {
	r := m.pending.take(positionOf(s))
	for _, old := range m.pending.takeUpTo(positionOf(s).Index) {
		m.discardLater(old)
	}
	return r
}

// Ignore deletes the data received for snapshot s, which raft does not need. It works in the background and
// does not block.
func (m *Manager) Ignore(s *pb.Snapshot) {
	if r := m.pending.take(positionOf(s)); r != nil {
		m.discardLater(r)
	}
}

func (m *Manager) discardLater(r *Received) {
	if !m.cfg.Life.Go("discard state", func() { m.Discard(r) }) {
		m.pending.add(r) // the snapshot is deleted when the manager is closed
	}
}

// Discard deletes a snapshot that was not committed.
func (m *Manager) Discard(r *Received) {
	if err := r.Incoming.Discard(); err != nil {
		m.cfg.Logger.Warn("failed to remove an unneeded snapshot; will retry at the next startup",
			zap.String("directory", r.Incoming.Dir), zap.Error(err))
	}
}

// maxPending is how many snapshots may wait for raft's decision. Raft decides on one snapshot before the next
// is sent, so any others are left over from lost messages.
const maxPending = 3

// pending holds the received snapshots that await raft's decision, oldest first.
type pending struct {
	mu     sync.Mutex
	states []*Received
	closed bool
}

// add keeps r and returns the snapshot that must be discarded, if any. A duplicate is kept too, because raft
// may accept the first message and ignore the second.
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

// take removes and returns the snapshot at the given position, or nil if there is none.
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

// takeUpTo removes and returns the snapshots at or below index.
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

// close removes and returns all snapshots. No snapshots can be added afterward.
func (p *pending) close() []*Received {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.states
	p.states, p.closed = nil, true
	return all
}
