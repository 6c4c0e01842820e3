package replica

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// Receive queues another member's message for raft and takes ownership of it. It returns false if the
// message was dropped, either because a limit is reached or because the message is invalid. Receive never waits
// for raft or for another member. It waits for the disk only to spool a proposal (overflow.go).
func (r *Replica) Receive(m *pb.Message) bool {
	queued := r.QueueMessage(m)
	if queued {
		r.inbox.signal()
	}
	return queued
}

// QueueMessage is like Receive, but raft may not see the message until Process is called.
func (r *Replica) QueueMessage(m *pb.Message) bool {
	if err := r.checkMessage(m); err != nil {
		r.log.Warn("rejected a raft message", zap.Stringer("type", m.GetType()),
			zap.Stringer("from", base.MemberID(m.GetFrom())), zap.Error(err))
		return false
	}
	if m.GetType() == pb.MsgProp {
		return r.overflow.receive(m)
	}
	full := m.GetType() == pb.MsgApp && len(m.Entries) > 0 && r.unstored.Load() > r.cfg.MaxUnstoredBytes
	if !full && r.inbox.putMessage(m, &r.cfg) {
		return true
	}
	r.dropped(m.GetType())
	return false
}

// dropped counts a message that was dropped because of a limit.
func (r *Replica) dropped(t pb.MessageType) {
	if r.cfg.Hooks.Dropped != nil {
		r.cfg.Hooks.Dropped(t)
	}
}

var errMalformed = errors.New("the message is malformed")

// checkMessage rejects messages that would make raft panic, or that only this member may create. It
// cannot verify terms and indexes, for which members have to trust each other.
func (r *Replica) checkMessage(m *pb.Message) error {
	from := m.GetFrom()
	switch {
	case base.MemberID(m.GetTo()) != r.cfg.ID:
		return errors.New("the message is addressed to another member")
	case from == raft.None || raft.IsLocalMsgTarget(from):
		return errors.New("the sender is not a member")
	}
	ownAllowed, wellFormed := false, true
	switch m.GetType() {
	case pb.MsgProp: // can come back if its receiver believes that this member is the leader
		ownAllowed, wellFormed = true, proposable(m.Entries) && m.GetTerm() == 0
	case pb.MsgReadIndex:
		ownAllowed, wellFormed = true, len(m.Entries) == 1 && m.GetTerm() == 0
	case pb.MsgTransferLeader: // the sender is the next leader
		ownAllowed = true
	case pb.MsgApp:
		wellFormed = contiguous(m)
	case pb.MsgSnap:
		wellFormed = m.GetSnapshot().GetMetadata().GetIndex() > 0 && m.GetSnapshot().GetMetadata().GetTerm() > 0
	case pb.MsgHeartbeatResp: // raft reads eight bytes if there is a context
		wellFormed = len(m.Context) == 0 || len(m.Context) == 8
	case pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgHeartbeat, pb.MsgTimeoutNow,
		pb.MsgReadIndexResp, pb.MsgPreVote, pb.MsgPreVoteResp:
	default:
		return errors.New("the message type is for local use only")
	}
	switch {
	case !wellFormed:
		return errMalformed
	case base.MemberID(from) == r.cfg.ID && !ownAllowed:
		return errors.New("the message claims to be from this member")
	}
	return nil
}

// proposable reports whether raft and all members can decode the entries. An entry that they cannot decode
// would stop every member, and would do so again after each restart.
func proposable(ents []*pb.Entry) bool {
	for _, e := range ents {
		switch e.GetType() {
		case pb.EntryNormal:
		case pb.EntryConfChange:
			if proto.Unmarshal(e.Data, &pb.ConfChange{}) != nil {
				return false
			}
		default: // never used by etcd
			return false
		}
	}
	return len(ents) > 0
}

func contiguous(m *pb.Message) bool {
	for i, e := range m.Entries {
		if e.GetIndex() != m.GetIndex()+uint64(i)+1 || e.GetTerm() == 0 || e.GetTerm() > m.GetTerm() {
			return false
		}
	}
	return true
}

// messageBytes returns the approximate size of a message in memory.
func messageBytes(m *pb.Message) int {
	n := 200 + len(m.Context) + len(m.GetSnapshot().GetData())
	for _, e := range m.Entries {
		n += 100 + len(e.Data)
	}
	return n
}

// Unreachable reports to raft that messages to the given member were lost.
func (r *Replica) Unreachable(id base.MemberID) { r.inbox.putUnreachable(id) }

// SnapshotSent reports the result of Snapshots.SendSnapshot. Until it is called, raft sends no entries to
// the given member.
func (r *Replica) SnapshotSent(id base.MemberID, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	r.Do(func(rn *raft.RawNode) { rn.ReportSnapshot(uint64(id), status) })
}

// receive steps raft with messages from peers, except for those that have to wait.
func (r *Replica) receive(msgs []*pb.Message) {
	for _, m := range msgs {
		r.heard(m)
		r.condition.readSeverity(m, r.state, r.conf)
		r.compareApplied(m)
		switch {
		case m.GetType() == pb.MsgApp && (r.fitsMachine(m.Entries...) != fits || !r.logSpace.takeAll(m.Entries)):
			r.dropped(m.GetType())
		case m.GetType() == pb.MsgProp:
			r.forwarded = append(r.forwarded, m)
		case m.GetType() == pb.MsgSnap:
			r.receiveSnapshot(m)
		case m.GetType() == pb.MsgTimeoutNow && (r.logStalled || r.condition.isClusterHealthier(r.state)):
			r.log.Warn("declined to take over the leadership", zap.Stringer("reason", r.condition.Cause))
		case m.GetType() == pb.MsgTransferLeader:
			// Strip the term, because raft panics when it forwards a request that has one.
			r.step(&pb.Message{Type: m.Type, From: m.From, To: m.To})
		default:
			r.notices.note(m, r.commit.Load())
			r.step(m)
		}
	}
}

// receiveSnapshot steps raft with a snapshot. Raft has accepted the snapshot if it asks for it to be stored.
func (r *Replica) receiveSnapshot(m *pb.Message) {
	r.processReady()
	before := r.restored
	r.step(m)
	r.processReady()
	if r.restored == before && r.cfg.Snapshots != nil {
		r.cfg.Snapshots.SnapshotIgnored(m.Snapshot)
	}
}

// takeForwarded proposes what other members forwarded. Proposals wait until there is a leader and space in the log.
func (r *Replica) takeForwarded() {
	r.retryPostponed()
	if r.state.Leader == 0 || len(r.forwarded) == 0 || r.transfersFirst(r.forwardedRemoval()) {
		return
	}
	var taken load
	for _, m := range r.forwarded {
		bytes := messageBytes(m) // raft may change the message
		verdict := fits
		switch {
		case r.isBacklogFull():
			verdict = fitsLater
		case r.state.IsLeader:
			verdict = r.fitsMachine(m.Entries...)
		}
		if verdict == tooLarge {
			// The sender would learn nothing until it timed out, so the shortage takes effect immediately. The
			// proposal is kept for the next leader if a healthy voter can take over.
			r.condition.shortSince = r.ticks - r.cfg.ElectionTicks
			if r.condition.quorumSeverity(r.conf, disabled) != working {
				r.overflow.drop(ErrNoSpace)
				taken.add(bytes)
				continue
			}
		}
		if verdict != fits || r.state.IsLeader && !r.logSpace.takeAll(m.Entries) {
			break
		}
		taken.add(bytes)
		// A rejected change is dropped like a lost message. The other entries are unrelated requests.
		m.Entries = slices.DeleteFunc(m.Entries, func(e *pb.Entry) bool { return r.checkRemoval(e) != nil })
		if len(m.Entries) > 0 {
			r.backlog += entriesBytes(m.Entries)
			r.proposeForwarded(m)
		}
	}
	if taken.messages == 0 {
		return
	}
	r.forwarded = slices.Delete(r.forwarded, 0, taken.messages)
	r.inbox.releaseForwarded(taken)
	r.overflow.signal()
}

// checkRemoval returns an error if an entry proposed to this leader would leave too few voters. The last voter always
// stays, because raft panics when a member applies its removal. Raft accepts a change only after all earlier changes
// are applied, and a postponed change is checked again, so concurrent changes cannot get around the check.
func (r *Replica) checkRemoval(e *pb.Entry) error {
	if !r.state.IsLeader || e.GetType() != pb.EntryConfChange {
		return nil
	}
	var cc pb.ConfChange
	if err := proto.Unmarshal(e.Data, &cc); err != nil {
		return err
	}
	voters := r.rn.Status().Config.Voters.IDs()
	_, votes := voters[cc.GetNodeId()]
	goes := cc.GetType() == pb.ConfChangeRemoveNode || cc.GetType() == pb.ConfChangeAddLearnerNode
	if !goes || !votes {
		return nil
	}
	member := zap.Stringer("member", base.MemberID(cc.GetNodeId()))
	if len(voters) == 1 {
		r.log.Error("refused to remove the last voting member", member)
		return ErrLastVoter
	}
	if r.cfg.CheckRemoval == nil {
		return nil
	}
	err := r.cfg.CheckRemoval(len(voters) - 1)
	if err != nil {
		r.log.Warn("rejected the removal of a voting member", member, zap.Error(err))
	}
	return err
}
