package rafthttp

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// Reasons to reject a message.
var (
	errRemovedSender  = errors.New("cannot process message from removed member")
	errWrongTarget    = errors.New("cannot process message to mismatch member")
	errRaftQueueFull  = errors.New("raft's message queue is full")
	errInvalidMessage = errors.New("invalid raft message")
)

// deliver checks a received message and passes it to raft.
func (t *Transport) deliver(m *pb.Message) error {
	if err := t.check(m); err != nil {
		return err
	}
	return t.step(m)
}

// queue is like deliver, but the caller has to call Raft.Process.
func (t *Transport) queue(m *pb.Message) error {
	if err := t.check(m); err != nil {
		return err
	}
	if !t.cfg.Raft.Queue(m) {
		return errRaftQueueFull
	}
	return nil
}

func (t *Transport) step(m *pb.Message) error {
	if !t.cfg.Raft.Step(m) {
		return errRaftQueueFull
	}
	return nil
}

// check rejects messages that no member would send on this path, or that would make raft panic. MsgSnap
// is among them because it must arrive together with its data; see serveSnapshot.
func (t *Transport) check(m *pb.Message) error {
	err := t.addressed(m)
	if err != nil {
		return err
	}
	termOptional := false // whether the type may lack a term; raft treats such messages as local
	switch m.GetType() {
	case pb.MsgProp:
		termOptional, err = true, checkProposal(m)
	case pb.MsgReadIndex:
		termOptional = true
		if len(m.Entries) != 1 {
			err = fmt.Errorf("%w: a read without its ID", errInvalidMessage)
		}
	case pb.MsgApp:
		err = checkOrder(m)
	case pb.MsgHeartbeatResp:
		// The leader decodes a number from this context, which echoes the context of the leader's heartbeat.
		if n := len(m.Context); n > 0 && n < 8 {
			err = fmt.Errorf("%w: a heartbeat response with %d bytes of context", errInvalidMessage, n)
		}
	case pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgHeartbeat, pb.MsgTransferLeader, pb.MsgTimeoutNow,
		pb.MsgReadIndexResp, pb.MsgPreVote, pb.MsgPreVoteResp:
	default:
		err = fmt.Errorf("%w: %v", errInvalidMessage, m.GetType())
	}
	if err == nil && !termOptional && m.GetTerm() == 0 {
		err = fmt.Errorf("%w: %v without a term", errInvalidMessage, m.GetType())
	}
	return err
}

// addressed checks the sender and receiver of m, and that the transport has not been stopped.
func (t *Transport) addressed(m *pb.Message) error {
	switch {
	case t.ctx.Err() != nil:
		return errStopped
	case t.cfg.Raft.IsRemoved(base.MemberID(m.GetFrom())):
		return errRemovedSender
	case base.MemberID(m.GetTo()) != t.cfg.ID:
		return errWrongTarget
	case len(m.Responses) > 0:
		return fmt.Errorf("%w: with responses inside", errInvalidMessage)
	}
	return nil
}

// checkOrder checks that the entries of a MsgApp are contiguous, which raft does not verify.
func checkOrder(m *pb.Message) error {
	index, term := m.GetIndex(), max(m.GetLogTerm(), 1)
	for _, e := range m.Entries {
		index++
		if e.GetIndex() != index || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
			return fmt.Errorf("%w: entry with index %d and term %d where index %d is due in term %d",
				errInvalidMessage, e.GetIndex(), e.GetTerm(), index, m.GetTerm())
		}
		term = e.GetTerm()
	}
	return nil
}

// checkProposal rejects proposals that a leader must not accept. That includes ConfChangeV2, because
// etcd exits when it applies one.
func checkProposal(m *pb.Message) error {
	if len(m.Entries) == 0 {
		return fmt.Errorf("%w: a proposal without entries", errInvalidMessage)
	}
	for _, e := range m.Entries {
		switch e.GetType() {
		case pb.EntryNormal:
		case pb.EntryConfChange:
			if err := proto.Unmarshal(e.Data, new(pb.ConfChange)); err != nil {
				return fmt.Errorf("%w: a configuration change: %w", errInvalidMessage, err)
			}
		default:
			return fmt.Errorf("%w: an entry of type %v", errInvalidMessage, e.GetType())
		}
	}
	return nil
}
