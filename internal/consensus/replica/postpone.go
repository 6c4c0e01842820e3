package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft accepts a configuration change only after the previous change is applied, and otherwise silently
// replaces it with an empty entry. A member that forwarded such a change would wait until it timed out. The
// leader therefore keeps the change, waits until the entries already in its log are applied, and proposes
// the change again.

// maxPostponed limits the number of postponed changes. Further changes are dropped, like a lost message.
const maxPostponed = 64

// postponed holds forwarded configuration changes that raft did not accept yet.
type postponed struct {
	msgs  []*pb.Message
	until uint64 // index to apply before the next attempt
}

// proposeForwarded passes another member's proposal to raft.
func (r *Replica) proposeForwarded(m *pb.Message) {
	if !r.state.IsLeader || !hasConfChange(m.Entries) {
		r.step(m)
		return
	}
	wanted := slices.Clone(m.Entries)
	r.step(m)
	r.processReady() // lastQueued now covers the previous change
	for i, e := range m.Entries {
		if wanted[i].GetType() == pb.EntryNormal || e.GetType() != pb.EntryNormal {
			continue
		}
		if len(r.postponed.msgs) >= maxPostponed {
			r.overflow.drop(ErrConfPending)
			continue
		}
		r.postponed.msgs = append(r.postponed.msgs, &pb.Message{
			Type: m.Type, From: m.From, To: m.To, Entries: []*pb.Entry{wanted[i]},
		})
		r.postponed.until = r.lastQueued
	}
}

// retryPostponed proposes the postponed changes again once postponed.until is applied, or forwards them if
// this member is no longer the leader.
func (r *Replica) retryPostponed() {
	p := &r.postponed
	if len(p.msgs) == 0 || r.state.IsLeader && r.rn.BasicStatus().Applied < p.until {
		return
	}
	for _, m := range p.msgs {
		r.inbox.chargeForwarded(m)
		r.forwarded = append(r.forwarded, m)
	}
	*p = postponed{}
}
