package replica

import (
	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft's state machine is stepped by one goroutine at a time, the one that holds the raft lock
// (raftMu). One pass takes everything from the inbox, steps raft and carries out what raft returns.
// Waking another goroutine costs microseconds, so a goroutine that has filled the inbox runs the
// pass itself if the lock is free:
//
//	proposer         if no entry is being written. Otherwise the proposals wait and the next batch
//	                 grows. The loop sends them to the followers meanwhile. Without followers they
//	                 wait for the log goroutine.
//	log goroutine    after it stored a batch. It also applies what became committed, if that is
//	                 quick and nothing else waits to be written.
//	apply goroutine  after it applied a batch
//	loop             for ticks, for messages from peers, and if the lock was held by another goroutine
//
// As a result, an uncontended write wakes only one goroutine:
//
//	proposer  propose, step --wake--> log  write, sync, step, apply, respond
//
// Only the loop waits for the lock. The others use TryLock, and wake the loop if that fails. Calls
// to Machine and Transport under the lock must not block, nor wait for a lock that is held during a
// proposal: docs/internals/locks.md has the order.

// processOrWake processes the inbox if the raft lock is free, and otherwise wakes the loop.
func (r *Replica) processOrWake() {
	if !r.raftMu.TryLock() {
		r.inbox.signal()
		return
	}
	r.processInbox(false)
	r.raftMu.Unlock()
}

// Submit makes raft process the proposals that were queued with Queue. It never blocks.
func (r *Replica) Submit() {
	if !r.unsubmitted.Load() { // nothing was queued, for example after a batch of reads
		return
	}
	r.unsubmitted.Store(false)
	switch busy := r.storing.Load() > 0; {
	case !busy:
		r.processOrWake()
	case r.Alone() == NotAlone:
		r.inbox.signal()
	default:
		// The log goroutine will process the inbox after the current write. It cannot miss the proposals,
		// because it decrements r.storing first, and r.storing was still above zero after they were queued.
	}
}

// Wake is like Submit, but is safe to call while holding any lock or while applying entries.
func (r *Replica) Wake() { r.inbox.signal() }

// processInbox runs one pass. The caller must hold the raft lock. The log goroutine passes true for onLog, and
// must apply the returned message, if any, after releasing the lock.
func (r *Replica) processInbox(onLog bool) (own *pb.Message) {
	if r.stopped() {
		return nil
	}
	defer r.stopIfLost()
	r.storage.reads.reset()
	r.in = r.inbox.drain(r.in)
	in := &r.in
	r.measureSpace()
	r.takeAcks(in.acks) // must come first, because the calls below rely on earlier entries being applied
	for _, call := range in.calls {
		call(r.rn)
	}
	for _, id := range in.unreachable {
		r.rn.ReportUnreachable(uint64(id))
	}
	r.receive(in.messages)
	r.processReady() // the messages may have announced a leader, which the proposals need
	if len(r.held) > 0 {
		// Own proposals that have had to wait go first, or a steady supply from the spool would starve them.
		// They cannot starve forwarded proposals in turn, because the caller admits only a window of them.
		r.propose(in.proposals)
		r.takeForwarded()
	} else {
		r.takeForwarded()
		r.propose(in.proposals)
	}
	r.readIndex(in.reads)
	r.processReady()
	own = r.queueCommitted(onLog)
	r.updateAlone()
	if r.logSpace.short {
		r.awaitLogSpace()
	}
	return own
}

// queueCommitted queues committed entries for the apply goroutine. It returns them to the log
// goroutine instead if they are quick to apply and nothing waits to be stored or applied.
func (r *Replica) queueCommitted(onLog bool) (own *pb.Message) {
	ready := r.committed
	r.committed = r.committed[:0]
	if onLog && len(ready) == 1 && r.storing.Load() == 0 && r.quick != nil && r.quick.Quick(ready[0].Entries) &&
		r.applyq.claim() {
		own = ready[0]
		ready[0] = nil
		return own
	}
	for i, m := range ready {
		r.applyq.put(m)
		ready[i] = nil
	}
	return nil
}

// VoterMode says whether this member is the cluster's only voter, and whether there are learners.
type VoterMode int32

const (
	// NotAlone means that there are other voters, or that this is not known yet.
	NotAlone VoterMode = iota
	// OnlyVoter means that this member leads, is the only voter, and has applied an entry of its term.
	// There are learners, which may learn that an entry is committed before it is applied here.
	OnlyVoter
	// Alone is like OnlyVoter, but without learners.
	Alone
)

// Alone reports whether this member can serve linearizable reads without a quorum because it leads and
// is the only voter in the applied configuration. Raft uses the same rule for read indexes.
//
// While that holds, no other member can acknowledge a write. Another leader would need either this
// member's vote or a configuration with other voters. This member applies such a configuration first, and
// steps down before it sends a vote for another member. Both happen under the raft lock and reset the
// result before any message leaves (see changeConf and publishState). Stopping resets it too.
//
// A removed member may have acknowledged entries that are committed but not yet applied here. The result
// therefore stays NotAlone until this member has applied everything that was committed when the
// configuration changed (aloneFrom).
func (r *Replica) Alone() VoterMode { return VoterMode(r.alone.Load()) }

// updateAlone runs at the end of each pass.
func (r *Replica) updateAlone() {
	now := NotAlone
	c := r.conf
	caughtUp := r.installing == 0 && r.applied.Load() >= r.aloneFrom && r.appliedTerm.Load() == uint64(r.state.Term)
	onlyVoter := len(c.GetVoters()) == 1 && c.GetVoters()[0] == uint64(r.cfg.ID) && len(c.GetVotersOutgoing()) == 0
	if r.state.IsLeader && caughtUp && onlyVoter {
		now = OnlyVoter
		if len(c.GetLearners()) == 0 && len(c.GetLearnersNext()) == 0 {
			now = Alone
		}
	}
	if now != VoterMode(r.alone.Load()) {
		r.alone.Store(int32(now))
	}
	if r.stopped() { // halt does not take the raft lock
		r.alone.Store(int32(NotAlone))
	}
}
