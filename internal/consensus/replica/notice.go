package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// When an entry is committed, the leader tells its followers with a MsgApp that has no entries: a commit notice.
// Raft treats a notice like any other append. It stores the new commit index and responds, which would wake the log
// goroutines of all members and the leader's readers a second time for each write. Neither step is needed:
//
//   - A commit index is only ever written along with something else (logWriter.store).
//   - The response would repeat the follower's previous response. Dropping it is like losing a message, which raft
//     tolerates. If the previous response was lost too, the leader asks again after the next heartbeat. That append
//     cannot advance the commit index again, so it gets a response.

// commitNotices recognizes commit notices and what raft makes of them. It is guarded by the raft lock.
type commitNotices struct {
	acked      appendAck // the last acknowledgment that was queued for a leader
	received   int       // notices since the last MsgStorageAppend, each of which raft acknowledges with acked
	term, vote uint64    // of the last hard state that was queued for the log
}

// appendAck is the content of a successful MsgAppResp.
type appendAck struct{ leader, term, index uint64 }

// note counts m if it is a commit notice. It must be called before raft is stepped with m.
func (c *commitNotices) note(m *pb.Message, commit uint64) {
	if m.GetType() != pb.MsgApp || len(m.Entries) > 0 || min(m.GetCommit(), m.GetIndex()) <= commit {
		return
	}
	if c.acked == (appendAck{m.GetFrom(), m.GetTerm(), m.GetIndex()}) {
		c.received++
	}
}

// trim removes the responses to commit notices from a MsgStorageAppend. It reports whether only a commit index is
// left, in which case the message can wait for the next write.
func (c *commitNotices) trim(m *pb.Message) (canWait bool) {
	m.Responses = slices.DeleteFunc(m.Responses, func(resp *pb.Message) bool {
		if resp.GetType() != pb.MsgAppResp || resp.GetReject() {
			return false
		}
		ack := appendAck{resp.GetTo(), resp.GetTerm(), resp.GetIndex()}
		if ack != c.acked {
			c.acked, c.received = ack, 0
		}
		c.received--
		return c.received >= 0
	})
	c.received = 0
	voted := m.Term != nil && (m.GetTerm() != c.term || m.GetVote() != c.vote)
	if voted {
		c.term, c.vote = m.GetTerm(), m.GetVote()
	}
	return m.Commit != nil && !voted && !isWork(m) && len(m.Responses) == 0
}
