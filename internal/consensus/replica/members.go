package replica

import (
	"context"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// TransferLeader asks the leader, which may be this member, to transfer the leadership to the given
// voter. State shows the result. The leader holds proposals during the transfer, and raft abandons
// the transfer after an election timeout.
func (r *Replica) TransferLeader(to base.MemberID) {
	r.Do(func(rn *raft.RawNode) { rn.TransferLeader(uint64(to)) })
}

// Progress is the leader's view of how far each member, including itself, has replicated the log.
type Progress struct {
	Term    base.Term
	Members map[base.MemberID]MemberProgress
}

// MemberProgress is the replication state of one member.
type MemberProgress struct {
	Match        base.Index // last entry known to be equal to the leader's
	Learner      bool
	RecentActive bool // the member responded within the last one or two election timeouts
	Snapshot     bool // the member is waiting for a snapshot
	Impaired     bool // the member has reported a Cause
}

// Progress returns the members' replication progress. It returns false if this member does not lead, or if
// ctx ends first.
func (r *Replica) Progress(ctx context.Context) (Progress, bool) {
	got := make(chan *Progress, 1)
	if !r.Do(func(rn *raft.RawNode) { got <- r.progressOf(rn) }) {
		return Progress{}, false
	}
	select {
	case p := <-got:
		if p == nil {
			return Progress{}, false
		}
		return *p, true
	case <-ctx.Done():
	case <-r.stop:
	}
	return Progress{}, false
}

func (r *Replica) progressOf(rn *raft.RawNode) *Progress {
	st := rn.Status()
	if st.RaftState != raft.StateLeader {
		return nil
	}
	p := &Progress{Term: base.Term(st.GetTerm()), Members: map[base.MemberID]MemberProgress{}}
	for id, pr := range st.Progress {
		p.Members[base.MemberID(id)] = MemberProgress{
			Match: base.Index(pr.Match), Learner: pr.IsLearner,
			RecentActive: pr.RecentActive, Snapshot: pr.PendingSnapshot > 0,
			Impaired: r.condition.followers[base.MemberID(id)].severity != working,
		}
	}
	return p
}

// AdvanceTicks advances raft's clock by n ticks while no leader is known, but leaves at least one
// tick of the first election timeout. This lets a member that has just started campaign soon if it does not
// hear from a leader.
func (r *Replica) AdvanceTicks(n int) {
	r.Do(func(rn *raft.RawNode) {
		for range min(n, r.cfg.ElectionTicks-1) {
			if r.state.Leader != 0 || r.condition.Cause != Healthy {
				return
			}
			rn.Tick()
		}
	})
}

// changeConf applies a configuration change to raft's configuration.
//
// If raft has accepted a snapshot meanwhile, its configuration includes the change already.
func (r *Replica) changeConf(cc *pb.ConfChange) *pb.ConfState {
	if r.installing > 0 {
		return r.conf
	}
	r.alone.Store(int32(NotAlone)) // updateAlone sets it again
	r.aloneFrom = r.commit.Load()
	var before raft.Status
	if r.removesSelf(cc) && r.state.IsLeader {
		before = r.rn.Status()
	}
	r.conf = r.rn.ApplyConfChange(cc)
	if before.Progress != nil {
		r.leaveAsLeader(&before)
	}
	return r.conf
}

// transferBeforeRemoval is the leadership transfer of a leader that is to be removed. The next
// leader proposes the removal, so the cluster is never without a leader. Proposals wait meanwhile.
// It is tried once in a term, for an election timeout. If it fails the leader removes itself, see
// transferAfterRemoval.
type transferBeforeRemoval struct {
	term  base.Term // term in which the transfer started
	ticks int       // ticks until the transfer is abandoned
}

// transfersFirst reports whether proposals have to wait for the next leader. The removal argument is true
// if one of the proposals removes this member.
func (r *Replica) transfersFirst(removal bool) bool {
	h := &r.beforeRemoval
	if !r.state.IsLeader {
		return false
	}
	if r.isHandingOver() {
		return true
	}
	if h.term == r.state.Term || !removal {
		return h.term == r.state.Term && h.ticks > 0
	}
	st := r.rn.Status()
	to := successor(&st, r.cfg.ID, true)
	if to == 0 {
		return false
	}
	r.log.Info("this member leads and is to be removed; leadership transfer starting", zap.Stringer("to", to))
	*h = transferBeforeRemoval{term: r.state.Term, ticks: r.cfg.ElectionTicks}
	r.rn.TransferLeader(uint64(to))
	return true
}

func (r *Replica) removesSelf(cc *pb.ConfChange) bool {
	return cc.GetType() == pb.ConfChangeRemoveNode && cc.GetNodeId() == uint64(r.cfg.ID)
}

// forwardedRemoval reports whether a forwarded proposal removes this member.
func (r *Replica) forwardedRemoval() bool {
	for _, m := range r.forwarded {
		for _, e := range m.Entries {
			var cc pb.ConfChange
			if e.GetType() == pb.EntryConfChange && proto.Unmarshal(e.Data, &cc) == nil && r.removesSelf(&cc) {
				return true
			}
		}
	}
	return false
}

// transferAfterRemoval is the leadership transfer of a leader that has applied its own removal. Having
// stepped down, it would never tell its followers that the removal is committed. The remaining voter of
// a two-member cluster could then wait forever for this member's vote, and larger clusters would wait for
// an election timeout. So this member sends its successor a heartbeat with the commit index, followed by
// a MsgTimeoutNow. Messages can be lost, and the successor ignores MsgTimeoutNow until it has applied the
// removal, so both are repeated on each tick until there is a higher term or an election timeout has passed.
type transferAfterRemoval struct {
	term   base.Term
	to     base.MemberID
	commit base.Index
	ticks  int // remaining ticks
}

func (r *Replica) leaveAsLeader(st *raft.Status) {
	to := successor(st, r.cfg.ID, false)
	if to == 0 {
		r.log.Warn("removed while leading; there is no other voter")
		return
	}
	r.log.Info("removed while leading; leadership transfer starting", zap.Stringer("to", to))
	r.afterRemoval = transferAfterRemoval{
		term: base.Term(st.GetTerm()), to: to, ticks: r.cfg.ElectionTicks,
		commit: base.Index(min(st.Progress[uint64(to)].Match, st.GetCommit())),
	}
	r.sendTransferAfterRemoval()
}

func (r *Replica) sendTransferAfterRemoval() {
	f := &r.afterRemoval
	if f.ticks == 0 {
		return
	}
	if r.state.Term > f.term {
		*f = transferAfterRemoval{}
		return
	}
	f.ticks--
	about := func(t pb.MessageType) *pb.Message {
		return &pb.Message{
			Type: t.Enum(),
			From: proto.Uint64(uint64(r.cfg.ID)),
			To:   proto.Uint64(uint64(f.to)),
			Term: proto.Uint64(uint64(f.term)),
		}
	}
	beat := about(pb.MsgHeartbeat)
	beat.Commit = proto.Uint64(uint64(f.commit))
	r.cfg.Transport.Send([]*pb.Message{beat, about(pb.MsgTimeoutNow)})
}
