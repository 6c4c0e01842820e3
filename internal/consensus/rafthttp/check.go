package rafthttp

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// Reasons to refuse a message.
var (
	errRemovedSender = errors.New("cannot process message from removed member")
	errWrongTarget   = errors.New("cannot process message to mismatch member")
	errNoRoom        = errors.New("raft has no room for the message")
	errForeign       = errors.New("members do not send such messages")
)

// deliver checks a received message and passes it to raft.
func (t *Transport) deliver(m *pb.Message) error {
	if err := t.check(m); err != nil {
		return err
	}
	return t.step(m)
}

func (t *Transport) step(m *pb.Message) error {
	if !t.cfg.Raft.Step(m) {
		return errNoRoom
	}
	return nil
}

// check refuses messages that members do not send here, or over which raft would panic. MsgSnap
// arrives with its state, see serveSnapshot.
func (t *Transport) check(m *pb.Message) error {
	err := t.addressed(m)
	if err != nil {
		return err
	}
	timeless := false // raft takes a message without a term for a local one
	switch m.GetType() {
	case pb.MsgProp:
		timeless, err = true, checkProposal(m)
	case pb.MsgReadIndex:
		timeless = true
		if len(m.Entries) != 1 {
			err = fmt.Errorf("%w: a read without its ID", errForeign)
		}
	case pb.MsgApp:
		err = checkOrder(m)
	case pb.MsgHeartbeatResp:
		// The leader reads a number from this context, which it has sent itself.
		if n := len(m.Context); n > 0 && n < 8 {
			err = fmt.Errorf("%w: a heartbeat's answer with %d bytes of context", errForeign, n)
		}
	case pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgHeartbeat, pb.MsgTransferLeader, pb.MsgTimeoutNow,
		pb.MsgReadIndexResp, pb.MsgPreVote, pb.MsgPreVoteResp:
	default:
		err = fmt.Errorf("%w: %v", errForeign, m.GetType())
	}
	if err == nil && !timeless && m.GetTerm() == 0 {
		err = fmt.Errorf("%w: %v without a term", errForeign, m.GetType())
	}
	return err
}

// addressed checks sender and receiver, and that the transport is not stopped.
func (t *Transport) addressed(m *pb.Message) error {
	switch {
	case t.ctx.Err() != nil:
		return errStopped
	case t.cfg.Raft.IsRemoved(base.MemberID(m.GetFrom())):
		return errRemovedSender
	case base.MemberID(m.GetTo()) != t.cfg.ID:
		return errWrongTarget
	case len(m.Responses) > 0:
		return fmt.Errorf("%w: with responses inside", errForeign)
	}
	return nil
}

// checkOrder checks that the entries of a MsgApp are contiguous. Raft does not.
func checkOrder(m *pb.Message) error {
	index, term := m.GetIndex(), max(m.GetLogTerm(), 1)
	for _, e := range m.Entries {
		index++
		if e.GetIndex() != index || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
			return fmt.Errorf("%w: entry with index %d and term %d where index %d is due in term %d",
				errForeign, e.GetIndex(), e.GetTerm(), index, m.GetTerm())
		}
		term = e.GetTerm()
	}
	return nil
}

// checkProposal refuses proposals that a leader cannot accept. etcd exits when it applies a
// ConfChangeV2.
func checkProposal(m *pb.Message) error {
	if len(m.Entries) == 0 {
		return fmt.Errorf("%w: a proposal of nothing", errForeign)
	}
	for _, e := range m.Entries {
		switch e.GetType() {
		case pb.EntryNormal:
		case pb.EntryConfChange:
			if err := proto.Unmarshal(e.Data, new(pb.ConfChange)); err != nil {
				return fmt.Errorf("%w: a configuration change: %w", errForeign, err)
			}
		default:
			return fmt.Errorf("%w: an entry of type %v", errForeign, e.GetType())
		}
	}
	return nil
}
