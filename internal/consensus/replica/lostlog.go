package replica

import (
	"fmt"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// LostLogError means that this member's log lacks entries that it had acknowledged. The member must
// not vote or acknowledge under its ID again.
type LostLogError struct {
	// Had is the index of the last acknowledged entry, or 0 if unknown.
	Had    base.Index
	Reason string
	// Differs means that the leader's committed entries differ from this member's. Either of the two
	// may have lost acknowledged entries.
	Differs bool
}

func (e *LostLogError) Error() string {
	const replace = "remove this member from the cluster (etcdctl member remove), " +
		"empty its data directory and add it again (etcdctl member add)"
	if e.Differs {
		return e.Reason + ": the disk of this member, or of one that elected the leader, " +
			"was put back to an earlier state, or has lost writes; " +
			"first keep a copy of this data directory, because it may have the only copy of acknowledged writes; then " +
			replace
	}
	return e.Reason + ": the disk of this member was put back to an earlier state, or has lost writes; " + replace
}

// lostLog returns an error if the format string of a raft panic indicates lost entries, and nil otherwise.
func lostLog(format string, v []any) *LostLogError {
	switch {
	case strings.HasPrefix(format, raftCommitBeyondLog) && len(v) == 2:
		had, _ := v[0].(uint64)
		return &LostLogError{
			Had:    base.Index(had),
			Reason: fmt.Sprintf("the raft log ends at entry %d, and this member had acknowledged entries up to %d", v[1], had),
		}
	case strings.HasPrefix(format, raftConflict), strings.HasPrefix(format, raftAppendCommitted):
		return &LostLogError{
			Differs: true,
			Reason:  fmt.Sprintf("committed entries of this member and of its leader differ (raft: "+format+")", v...),
		}
	case strings.HasPrefix(format, raftStateBeyondLog):
		return &LostLogError{Reason: fmt.Sprintf("the raft log does not hold what was committed (raft: "+format+")", v...)}
	}
	return nil
}

// compareApplied panics with a *LostLogError if the leader's entries differ from those applied
// locally. Raft does not compare applied entries, so the leader would otherwise count this member as storing
// entries that it does not have.
func (r *Replica) compareApplied(m *pb.Message) {
	applied := r.applied.Load()
	if m.GetType() != pb.MsgApp || m.GetIndex() >= uint64(applied) || m.GetTerm() < uint64(r.state.Term) {
		return
	}
	if r.installing > 0 { // the applied index may be the snapshot's, while the log still has uncommitted entries
		return
	}
	compare := func(index, term uint64) {
		if own, err := r.storage.Term(index); err == nil && index <= uint64(applied) && own != term {
			panic(&LostLogError{Differs: true, Reason: fmt.Sprintf(
				"committed entries of this member and of its leader differ (entry %d is of term %d here, and of term %d there)",
				index,
				own,
				term,
			)})
		}
	}
	compare(m.GetIndex(), m.GetLogTerm())
	for _, e := range m.Entries {
		compare(e.GetIndex(), e.GetTerm())
	}
}

// stopIfLost recovers from a *LostLogError or *unreadableError panic during a pass, and stops the
// replica. Raft is not used afterwards.
func (r *Replica) stopIfLost() {
	p := recover()
	if p == nil {
		return
	}
	err := storageFailure(p)
	r.held = append(r.held, r.in.proposals...) // the loop rejects them when it exits
	r.fail(err)
}
