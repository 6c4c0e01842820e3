package replica

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// Raft's state machine is stepped by one goroutine at a time, the one that holds the raft lock
// (raftMu). One pass takes everything from the inbox, steps raft and carries out what raft returns.
// Waking another goroutine costs more than a small pass, so a goroutine that has filled the inbox
// runs the pass itself if the lock is free:
//
//	proposer         if no entry is being written. Otherwise the proposals wait and the next batch
//	                 grows. The loop sends them to the followers meanwhile. Without followers they
//	                 wait for the log goroutine. Requests for a read index are submitted in the same way.
//	peer's reader    after the last message that has arrived. It also applies what became committed,
//	                 if that is quick, or serves the reads whose index has arrived.
//	log goroutine    after it stored a batch. It also applies what became committed, if that is
//	                 quick and nothing else waits to be written.
//	apply goroutine  after it applied a batch
//	loop             for ticks, and if the lock was held by another goroutine
//
// After the pass, the same goroutine writes raft's messages to the peers' sockets. As a result, an
// uncontended write wakes only the log goroutine of each member, and a read wakes nothing:
//
//	proposer       propose, step, send --wake--> log  write, sync, step
//	peer's reader  step, send the commit index, apply, respond
//
// Only the loop waits for the lock. The others use TryLock, and wake the loop if that fails. Calls
// to Machine and Transport under the lock must not block, nor wait for a lock that is held during a
// proposal: docs/internals/locks.md has the order.

// runner is the kind of goroutine that runs a pass. It determines what the goroutine may do afterward.
type runner int

const (
	onOther runner = iota // the loop, the apply goroutine or a proposer
	onLog
	onPeer
)

// followUp is work that a pass leaves to its own goroutine, to be done after the raft lock has been released.
type followUp struct {
	apply *pb.Message // committed entries, for which the goroutine has claimed applyq; may be nil
	read  readResult  // if valid, Stop waits until the goroutine has served the reads and called wg.Done
}

// readResult is raft's response to a request for a read index. The zero value stands for no response.
type readResult struct {
	id    uint64
	index base.Index
	valid bool
}

// Process lets raft handle the messages that were queued with QueueMessage. It may also apply a few entries or serve a
// few reads, so it blocks if they do; see Transport.RelieveReaders. The caller must not hold any lock.
//
// Before Start, the messages stay queued, because the member may still decide not to take part in the cluster.
func (r *Replica) Process() {
	if !r.started.Load() {
		r.inbox.signal()
		return
	}
	r.process(onPeer)
}

// process runs a pass if the raft lock is free, and otherwise wakes the loop. If the pass leaves entries to apply,
// process applies them and runs another pass.
func (r *Replica) process(on runner) {
	for {
		if !r.raftMu.TryLock() {
			r.inbox.signal()
			return
		}
		next := r.processInbox(on)
		r.raftMu.Unlock()
		r.cfg.Transport.Flush()
		if next.read.valid {
			r.quick.ServeReads(next.read.id, next.read.index)
			r.wg.Done()
		}
		if next.apply == nil {
			return
		}
		ok := r.apply(next.apply.Entries)
		r.applyq.release()
		if !ok || !r.reply([]*pb.Message{next.apply}) {
			return
		}
	}
}

// Submit makes raft process what was queued with Queue and QueueReadIndex. It never blocks.
func (r *Replica) Submit() {
	if !r.unsubmitted.Load() {
		return
	}
	r.unsubmitted.Store(false)
	switch busy := r.storing.Load() > 0; {
	case !busy:
		r.process(onOther)
	case r.Alone() == NotAlone:
		r.inbox.signal()
	default:
		// The log goroutine will process the inbox after the current write. It cannot miss the proposals,
		// because it decrements r.storing first, and r.storing was still above zero after they were queued.
	}
}

// Wake is like Submit, but is safe to call while holding any lock or while applying entries.
func (r *Replica) Wake() { r.inbox.signal() }

// processInbox runs one pass. The caller must hold the raft lock. After releasing the lock, it must flush the
// transport and do the returned work, of which there is none for onOther.
func (r *Replica) processInbox(on runner) (next followUp) {
	if r.stopped() {
		return followUp{}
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
	next.apply = r.queueCommitted(on)
	r.updateAlone()
	// Reads and entries must not wait for each other, so the goroutine takes on only one of the two.
	if on == onPeer && next.apply == nil && r.quick != nil && r.read.valid {
		r.wg.Add(1) // Stop cannot have returned, because the loop needs the raft lock to exit
		next.read, r.read = r.read, readResult{}
	}
	r.read.deliver(r.cfg.Machine)
	if r.logSpace.short {
		r.awaitLogSpace()
	}
	return next
}

// deliver passes the result to the machine, if there is one, and forgets it.
func (res *readResult) deliver(m Machine) {
	if res.valid {
		m.ReadIndex(res.id, res.index)
		*res = readResult{}
	}
}

// queueCommitted queues committed entries for the apply goroutine. It returns them to the caller instead if
// they are quick to apply, nothing else waits to be applied, and the caller has no other work.
func (r *Replica) queueCommitted(on runner) (own *pb.Message) {
	ready := r.committed
	r.committed = r.committed[:0]
	isFree := on == onPeer || on == onLog && r.storing.Load() == 0
	if isFree && len(ready) == 1 && r.quick != nil && r.quick.Quick(ready[0].Entries) && r.applyq.claim() {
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
