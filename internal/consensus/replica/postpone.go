package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft accepts a configuration change only when the one before it is applied, and silently replaces
// others by empty entries. A member that forwarded one would wait for a timeout. So the leader
// keeps such a change, and proposes it again when the log of that moment is applied.

// maxPostponed limits the changes that are kept. Further ones are dropped, like a lost message.
const maxPostponed = 64

// postponed holds forwarded configuration changes that raft did not accept yet.
type postponed struct {
	msgs  []*pb.Message
	until uint64 // index to apply before the next attempt
}

// proposeForwarded gives raft a proposal of another member.
func (r *Replica) proposeForwarded(m *pb.Message) {
	if !r.state.IsLeader || !hasConfChange(m.Entries) {
		r.step(m)
		return
	}
	wanted := slices.Clone(m.Entries)
	r.step(m)
	r.processReady() // lastQueued now covers the change before
	for i, e := range m.Entries {
		if wanted[i].GetType() == pb.EntryNormal || e.GetType() != pb.EntryNormal {
			continue
		}
		if len(r.postponed.msgs) >= maxPostponed {
			if r.cfg.Hooks.Dropped != nil {
				r.cfg.Hooks.Dropped(pb.MsgProp)
			}
			continue
		}
		r.postponed.msgs = append(r.postponed.msgs, &pb.Message{
			Type: m.Type, From: m.From, To: m.To, Entries: []*pb.Entry{wanted[i]},
		})
		r.postponed.until = r.lastQueued
	}
}

// retryPostponed proposes the postponed changes again once postponed.until is applied, or forwards them if
// this member no
// longer leads.
func (r *Replica) retryPostponed() {
	p := &r.postponed
	if len(p.msgs) == 0 || r.state.IsLeader && r.rn.BasicStatus().Applied < p.until {
		return
	}
	for _, m := range p.msgs {
		r.forwarded.add(m, &r.cfg)
	}
	*p = postponed{}
}
