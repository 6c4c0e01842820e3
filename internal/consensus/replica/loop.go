package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// loop processes the inbox on ticks, and on behalf of goroutines that cannot run a pass themselves (process.go).
func (r *Replica) loop() {
	ticker := r.cfg.Clock.NewTicker(r.cfg.Tick)
	defer ticker.Stop()
	r.raftMu.Lock()
	r.firstPass()
	r.raftMu.Unlock()
	r.started.Store(true)
	r.cfg.Transport.Flush()
	for {
		tick := false
		select {
		case <-r.stop:
			r.rejectAll()
			return
		case <-ticker.C():
			tick = true
			// Goroutines that are applying entries in passing may be stuck, so others take over their usual work.
			r.cfg.Transport.RelieveReaders()
			if w := r.lentWriter.Swap(nil); w != nil {
				r.spawn("log", func() { r.logLoop(*w) })
			}
		case <-r.inbox.wake:
		}
		r.raftMu.Lock()
		if tick {
			r.tick()
		}
		r.processInbox(onOther)
		r.raftMu.Unlock()
		r.cfg.Transport.Flush()
	}
}

// firstPass queues the committed entries that were not applied before the restart.
func (r *Replica) firstPass() {
	defer r.stopIfUnreadable()
	r.campaignIfAlone()
	r.processReady()
	r.queueCommitted(onOther)
}

// tick advances raft's clock.
func (r *Replica) tick() {
	if r.stopped() {
		return
	}
	defer r.stopIfUnreadable()
	r.ticks++
	r.watchDisk(r.cfg.Clock.Now())
	r.condition.update(observation{
		ticks: r.ticks, state: r.state, logStalled: r.logStalled,
		commit: r.commit.Load(), applied: r.applied.Load(), lastQueued: r.lastQueued,
	})
	r.watchLeader()
	r.excuseDelayed()
	r.handOverIfWorseOff()
	r.handOverIfUnreachable()
	if applied := r.applied.Load(); applied != r.reported && r.cfg.Advanced != nil {
		r.reported = applied
		r.cfg.Advanced()
	}
	if r.logStalled && !r.state.IsLeader {
		return // it could not store its own vote
	}
	if r.condition.defersCampaign(r.state) {
		// Raft's clock must still advance, because a follower ignores requests for its vote until
		// an election timeout has passed without a heartbeat.
		r.rn.TickQuiesced()
	} else {
		r.rn.Tick()
		r.campaignIfLeaderLost()
	}
	r.beforeRemoval.ticks = max(r.beforeRemoval.ticks-1, 0)
	r.sendTransferAfterRemoval()
	if r.state.Leader == 0 {
		r.campaignIfAlone()
	}
}

// takeAcks steps raft with the acknowledgments from local storage.
func (r *Replica) takeAcks(acks []*pb.Message) {
	for _, m := range acks {
		r.step(m)
		if m.GetType() == pb.MsgStorageAppendResp && m.Snapshot != nil {
			r.installing--
		}
	}
	if r.state.Leader == 0 && len(acks) > 0 {
		r.campaignIfAlone()
	}
}

// campaignIfAlone starts an election at once if this member is the only voter. That is only certain
// when everything committed is applied: while the first entries are replayed the configuration
// lists a single voter for a moment. The commit index on disk covers each applied configuration
// change (see queueApply), so that holds after a restart too.
func (r *Replica) campaignIfAlone() {
	st := r.rn.Status()
	voters := st.Config.Voters.IDs()
	_, own := voters[uint64(r.cfg.ID)]
	if !own || len(voters) != 1 || st.RaftState != raft.StateFollower || st.Applied < st.HardState.GetCommit() {
		return
	}
	if err := r.rn.Campaign(); err != nil {
		r.log.Warn("failed to campaign", zap.Error(err))
	}
}

// step passes a storage response or a peer's message to raft.
func (r *Replica) step(m *pb.Message) {
	var err error
	switch m.GetType() {
	case pb.MsgAppResp, pb.MsgHeartbeatResp, pb.MsgProp:
		err = r.storage.reads.sending(func() error { return r.rn.Step(m) })
	default:
		err = r.rn.Step(m)
	}
	if err != nil {
		r.log.Debug("raft ignored a message", zap.Stringer("type", m.GetType()), zap.Error(err))
	}
}

// proposing holds the buffers that the propose method reuses. They are empty between calls.
type proposing struct {
	taken []*Proposal
	ents  []*pb.Entry
}

// propose gives raft all waiting proposals in as few steps as possible. Without a leader, or during
// a leadership transfer, it holds them.
func (r *Replica) propose(fresh []*Proposal) {
	if len(r.held) > 0 {
		fresh = append(r.held, fresh...)
		r.held = nil
	}
	if len(fresh) == 0 {
		return
	}
	removal := slices.ContainsFunc(fresh, func(p *Proposal) bool { return p.Conf != nil && r.removesSelf(p.Conf) })
	if r.state.Leader == 0 || r.transfersFirst(removal) {
		r.hold(fresh)
		return
	}
	taken, ents := r.proposing.taken, r.proposing.ents
	var bytes, released int
	flush := func() {
		if len(ents) == 0 {
			return
		}
		m := &pb.Message{Type: pb.MsgProp.Enum(), From: proto.Uint64(uint64(r.cfg.ID)), Entries: ents}
		err := r.storage.reads.sending(func() error { return r.rn.Step(m) })
		for i, p := range taken {
			switch {
			case err != nil:
				p.reject(ErrDropped)
			case p.Conf != nil && ents[i].GetType() == pb.EntryNormal:
				p.reject(ErrConfPending) // raft replaced it by an empty entry
			case p.Conf == nil && r.state.IsLeader:
				p.state.Store(proposalCopied)
			}
		}
		clear(taken)
		taken, bytes = taken[:0], 0
		if r.state.IsLeader {
			clear(ents)
			ents = ents[:0]
		} else {
			ents = nil // raft has sent them to the leader
		}
	}
	for i, p := range fresh {
		verdict := fits
		switch {
		case r.isBacklogFull():
			verdict = fitsLater
		case r.state.IsLeader && !r.space.plenty:
			verdict = r.fitsMachine(&pb.Entry{Data: p.Data})
		}
		if verdict == fitsLater || r.state.IsLeader && verdict == fits && !r.logSpace.take(len(p.Data)) {
			r.hold(fresh[i:])
			break
		}
		released += len(p.Data)
		if !p.take() {
			continue
		}
		if verdict == tooLarge {
			p.reject(ErrNoSpace)
			continue
		}
		e, err := r.entry(p)
		if err != nil {
			p.reject(err)
			continue
		}
		r.backlog += int64(len(e.Data)) + recordBytes
		taken, ents, bytes = append(taken, p), append(ents, e), bytes+len(e.Data)
		if bytes >= maxMessageBytes {
			flush()
		}
	}
	flush()
	r.proposing.taken, r.proposing.ents = taken, ents
	r.inbox.release(released)
}

// entry returns the log entry for a proposal, or the reason to reject the proposal.
func (r *Replica) entry(p *Proposal) (*pb.Entry, error) {
	if p.Term != 0 && (!r.state.IsLeader || p.Term != r.state.Term) {
		return nil, ErrDropped
	}
	if p.Conf == nil {
		p.entry.Data = p.Data
		return &p.entry, nil
	}
	data, err := proto.Marshal(p.Conf)
	if err != nil {
		return nil, err
	}
	e := &pb.Entry{Type: pb.EntryConfChange.Enum(), Data: data}
	if err := r.checkRemoval(e); err != nil {
		return nil, err
	}
	return e, nil
}

// hold keeps proposals for a later pass, after those that are already held. It drops withdrawn proposals,
// and proposals bound to a term in which this member is no longer the leader.
func (r *Replica) hold(ps []*Proposal) {
	released := 0
	for _, p := range ps {
		if p.Term != 0 && (!r.state.IsLeader || p.Term != r.state.Term) && p.take() {
			released += len(p.Data)
			p.reject(ErrDropped)
			continue
		}
		if p.state.Load() == proposalWithdrawn {
			released += len(p.Data)
			continue
		}
		r.held = append(r.held, p)
	}
	r.inbox.release(released)
}

// readIndex requests read indexes from raft. Without a leader, raft drops such requests silently, so
// callers must retry.
func (r *Replica) readIndex(ids []uint64) {
	for _, id := range ids {
		r.rn.ReadIndex(encodeReadID(id))
	}
}

// processReady carries out what raft returns in Ready.
func (r *Replica) processReady() {
	for r.rn.HasReady() {
		rd := r.rn.Ready()
		if rd.SoftState != nil || rd.HardState != nil {
			r.publishState(&rd)
		}
		for _, rs := range rd.ReadStates {
			if id, ok := decodeReadID(rs.RequestCtx); ok {
				r.read.deliver(r.cfg.Machine)
				r.read = readResult{id: id, index: base.Index(rs.Index), valid: true}
			}
		}
		if out := r.route(rd.Messages); len(out) > 0 {
			r.cfg.Transport.Send(out)
		}
	}
}

// route queues raft's messages for the local storage and returns those for other members.
func (r *Replica) route(msgs []*pb.Message) (out []*pb.Message) {
	for _, m := range msgs {
		switch {
		case m.GetTo() == raft.LocalAppendThread:
			r.queueAppend(m)
		case m.GetTo() == raft.LocalApplyThread:
			r.queueApply(m)
		case m.GetType() == pb.MsgSnap:
			r.sendSnapshot(m)
		case r.handover.silent && (m.GetType() == pb.MsgApp || m.GetType() == pb.MsgHeartbeat):
			// Dropped, so that the others elect a leader whose storage works.
		default:
			if m.GetType() == pb.MsgHeartbeat {
				r.observeHeartbeat(base.MemberID(m.GetTo()))
			}
			r.condition.writeSeverity(m, r.conf)
			out = append(out, m)
		}
	}
	return out
}

// queueAppend queues a MsgStorageAppend for the log goroutine.
func (r *Replica) queueAppend(m *pb.Message) {
	if m.Snapshot != nil {
		r.queueCommitted(onOther) // entries committed before the snapshot are applied first
		r.restored++
		r.installing++
		r.lastQueued = m.Snapshot.GetMetadata().GetIndex() // the snapshot replaces the whole log
		r.conf = m.Snapshot.GetMetadata().GetConfState()
	}
	bytes := entriesBytes(m.Entries)
	r.unstored.Add(bytes)
	r.queuedBytes += bytes
	if isWork(m) {
		r.storing.Add(1)
	}
	if n := len(m.Entries); n > 0 {
		r.lastQueued = m.Entries[n-1].GetIndex()
	}
	if r.notices.trim(m) {
		r.logq.putLater(m)
	} else {
		r.logq.put(m)
	}
}

// isWork reports whether m needs a write of its own. A new commit index does not.
func isWork(m *pb.Message) bool { return len(m.Entries) > 0 || m.Snapshot != nil }

// queueApply queues a MsgStorageApply for applying. A configuration change passes through the log
// goroutine, which first makes the commit index durable. Otherwise a member could forget across a
// restart that other members were removed, and wait for their votes forever. Later entries take the same
// path so that they stay in order.
func (r *Replica) queueApply(m *pb.Message) {
	if r.viaLog.Load() == 0 && !hasConfChange(m.Entries) {
		r.committed = append(r.committed, m)
		return
	}
	r.queueCommitted(onOther) // to stay in order
	r.viaLog.Add(1)
	r.logq.put(m)
}

func hasConfChange(ents []*pb.Entry) bool {
	for _, e := range ents {
		if e.GetType() != pb.EntryNormal {
			return true
		}
	}
	return false
}

// publishState updates term, leader, role and commit index for other goroutines.
func (r *Replica) publishState(rd *raft.Ready) {
	now := r.state
	if rd.SoftState != nil {
		now.Leader = base.MemberID(rd.SoftState.Lead)
		now.IsLeader = rd.SoftState.RaftState == raft.StateLeader
	}
	if rd.HardState != nil {
		now.Term = base.Term(rd.HardState.GetTerm())
		r.commit.Store(rd.HardState.GetCommit())
	}
	if now == r.state {
		return
	}
	if now.IsLeader != r.state.IsLeader {
		r.beats.reset()
		r.handover = handover{}
		clear(r.condition.followers)
		r.condition.cluster = report{severity: disabled, at: r.ticks} // until the next leader reports
	}
	if now.Leader != r.state.Leader {
		logLeader(r.log, r.cfg.ID, r.state.Leader, now)
	}
	r.state = now
	if !now.IsLeader {
		r.alone.Store(int32(NotAlone))
	}
	r.term.Store(uint64(now.Term))
	r.leader.Store(uint64(now.Leader))
	r.isLeader.Store(now.IsLeader)
	r.cfg.Machine.StateChanged(now)
}

// logLeader logs a change of leader with the same lines as etcd. In etcd they come from raft.Node,
// which this package does not use.
func logLeader(logger *zap.Logger, self, before base.MemberID, now State) {
	switch log := logger.Named("raft").Sugar(); {
	case now.Leader == 0:
		log.Infof("raft.node: %s lost leader %s at term %d", self, before, now.Term)
	case before == 0:
		log.Infof("raft.node: %s elected leader %s at term %d", self, now.Leader, now.Term)
	default:
		log.Infof("raft.node: %s changed leader from %s to %s at term %d", self, before, now.Leader, now.Term)
	}
}

// rejectAll rejects all proposals that are still waiting.
func (r *Replica) rejectAll() {
	r.raftMu.Lock()
	defer r.raftMu.Unlock()
	in := r.inbox.close()
	for _, p := range append(r.held, in.proposals...) {
		if p.take() {
			p.reject(ErrStopped)
		}
	}
	r.held = nil
}
