package server

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// Applier is the state machine as the replica sees it. It applies committed entries and received snapshots, tells the
// server's parts what has changed, and passes the replica's other reports on to them (replica.go). The responses to
// the applied requests are left to the Server (applied.go).
type Applier struct {
	s     *Server
	tasks chan func() // see Server.OnApply
	// underPressure is Server.isUnderPressure, kept here so that a batch does not allocate it.
	underPressure func(id uint64) bool

	// Owned by the goroutine that runs Apply: see "A write" in doc.go.
	appliedTerm base.Term
	alarms      shownAlarms
	digests     hashcheck.Digests
	v2Warned    time.Time // when a skipped v2 write was last logged
}

var (
	_ replica.Machine   = (*Applier)(nil)
	_ replica.Snapshots = (*Applier)(nil)
)

func newApplier(s *Server) *Applier {
	a := &Applier{s: s, tasks: make(chan func(), 16), underPressure: s.isUnderPressure, appliedTerm: s.cfg.AppliedTerm}
	a.showAlarms()
	return a
}

// Apply applies committed entries, usually as one batch. The replica limits their size, but an entry of a few bytes
// can store a large value again or delete many keys, and the changes stay in memory until they are published. A batch
// therefore also ends once its changes reach Config.BatchBytes. An entry is never split, because it is one revision.
func (a *Applier) Apply(ents []*pb.Entry, conf func(*pb.ConfChange) *pb.ConfState) error {
	// The batches share one limit on what is read for responses, so that more batches do not build more of them.
	a.s.cfg.Machine.BeginBatch(a.underPressure)
	for len(ents) > 0 {
		n, err := a.applyBatch(ents, conf)
		if err != nil {
			a.s.respondFailed()
			return err
		}
		ents = ents[n:]
	}
	return nil
}

// applyBatch applies the first n entries, where n is at least 1. Responses are sent after the new view is published,
// so that a client can read what it wrote.
func (a *Applier) applyBatch(ents []*pb.Entry, conf func(*pb.ConfChange) *pb.ConfState) (n int, err error) {
	s := a.s
	start := s.cfg.Clock.Now()
	from := start
	var ops state.Operations
	compacted := int64(mvcc.NeverCompacted)
	for i, e := range ents {
		res, err := s.cfg.Machine.Apply(e, s.waiters.has)
		if err != nil {
			return 0, err
		}
		at := span{from, s.cfg.Clock.Now()}
		from = at.to
		if res.IsConf {
			conf(res.Conf)
			s.Cluster.Changed(&res)
		}
		a.appliedTerm = base.Term(e.GetTerm())
		a.digests.Note(base.Index(e.GetIndex()), s.kv.Digest())
		s.checkpoints.Applied(e)
		ops.Add(res.Done)
		if res.Compaction.Accepted {
			compacted = res.Compaction.Revision
			s.compactor.Begin()
		}
		if err := a.follow(e, &res); err != nil {
			return 0, err
		}
		size := s.prepare(&res, at)
		s.slow.EntryApplied(e, &res, at.took(), size)
		if s.cfg.BatchBytes > 0 && s.kv.UnpublishedBytes() >= s.cfg.BatchBytes {
			ents = ents[:i+1]
			break
		}
	}
	// As in etcd, a write is counted before any client can see it.
	s.cfg.Metrics.Operation(ops.Puts, ops.Deletes, ops.Txns, ops.Ranges, ops.PutBytes)
	batch := s.kv.Publish()
	index := ents[len(ents)-1].GetIndex()
	s.applied.Store(index)
	s.Space.BatchApplied(start)
	if len(batch.Events) > 0 {
		s.cfg.Hub.Deliver(batch)
	}
	if compacted != mvcc.NeverCompacted {
		s.cfg.Hub.Compacted(compacted)
	}
	s.rounds.AppliedTo(base.Index(index))
	s.wakeIf(s.Queues.Dispatch(from))
	s.respondAll()
	s.respondDeferred()
	s.slow.BatchApplied(s.cfg.Clock.Now().Sub(start), len(ents))
	s.checkpoints.BatchApplied()
	return len(ents), nil
}

// follow tells the server's components what an entry has changed.
func (a *Applier) follow(e *pb.Entry, res *state.Result) error {
	s := a.s
	switch {
	case res.Granted.ID != 0, res.Revoked != 0, res.Checkpoints != nil:
		s.Leases.Applied(res)
	case res.Version != "":
		if err := s.Versions.Changed(res.VersionBefore, res.Version); err != nil {
			return &state.InvalidEntryError{Err: err}
		}
	case res.SkippedV2Write:
		a.warnOfV2Write(e)
	case e.GetType() == pb.EntryNormal && len(e.Data) == 0:
		a.firstOfTerm(base.Term(e.GetTerm()))
	}
	if res.Kind == wire.KindAlarm && res.Err == nil {
		a.showAlarms()
		s.Space.AlarmsChanged()
	}
	if res.Kind == wire.KindClusterMemberAttrSet {
		s.Generation.Applied()
	}
	if res.Auth != nil {
		s.Users.Applied(base.Index(e.GetIndex()), base.Term(e.GetTerm()), res.Auth)
	}
	return nil
}

// warnOfV2Write tells the operator, at most once a minute, that clients still write v2 keys.
func (a *Applier) warnOfV2Write(e *pb.Entry) {
	now := a.s.cfg.Clock.Now()
	if !a.v2Warned.IsZero() && now.Sub(a.v2Warned) < time.Minute {
		return
	}
	a.v2Warned = now
	a.s.log.Warn("skipped a write to the v2 API of an etcd member; Keelson does not store v2 keys, "+
		"so copy them to the v3 API before you migrate more members", zap.Uint64("index", e.GetIndex()))
}

// firstOfTerm is called for the empty entry that a new leader proposes first.
func (a *Applier) firstOfTerm(term base.Term) {
	a.s.rounds.AskAgain() // a leader responds to read-index requests only after this entry
	if a.s.Leases.FirstOfTerm(term) {
		a.s.Versions.Elected()
	}
}

// Background runs on the apply goroutine between batches. It runs a task queued by OnApply, or the next step of a
// compaction.
func (a *Applier) Background() (more bool, err error) {
	select {
	case task := <-a.tasks:
		task()
		return true, nil
	default:
	}
	return false, a.s.compactor.Step()
}
