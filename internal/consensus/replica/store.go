package replica

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// logLoop writes the raft log. It implements group commit: everything that was queued during one sync is
// stored with a single write and a single sync.
//
// After a write, the goroutine may apply entries, which can be slow or hit a stalled data disk. The log must not go
// unwritten meanwhile, because the cluster may need this member's vote or acknowledgments. On its next tick, the loop
// therefore starts a successor with a copy of the writer, and this goroutine exits once it has applied the entries.
func (r *Replica) logLoop(w logWriter) {
	var msgs []*pb.Message
	for {
		var tasks []func()
		var ok bool
		if msgs, tasks, ok = r.logq.take(msgs, true); !ok {
			return
		}
		needsPass, err := r.storeAll(&w, msgs, len(tasks) > 0)
		if err != nil {
			if !errors.Is(err, ErrStopped) {
				r.fail(err)
			}
			return
		}
		if needsPass && len(tasks) > 0 { // the tasks must not wait for applying, nor raft for the tasks
			r.process(onOther)
		} else if needsPass {
			r.lentWriter.Store(&w)
			r.process(onLog)
			if !r.lentWriter.CompareAndSwap(&w, nil) {
				return
			}
		}
		for _, task := range tasks {
			_ = watchedLog{r: r}.timed(func() error { task(); return nil }) // tasks report their errors themselves
		}
	}
}

// storeAll stores the messages taken from the queue in as few writes as possible:
//
//	entries, hard states   are combined into one write
//	MsgStorageApply        earlier messages are written, then this message is queued for applying
//	a snapshot             earlier messages are written, then the snapshot is installed, then its own
//	                       entries and later messages are written
//
// Nothing is acknowledged before everything queued before it is durable. storeAll reports whether the caller has to run
// a pass.
func (r *Replica) storeAll(w *logWriter, msgs []*pb.Message, flush bool) (needsPass bool, err error) {
	start := 0
	for i, m := range msgs {
		isApply := m.GetType() == pb.MsgStorageApply
		if !isApply && m.Snapshot == nil {
			continue
		}
		needsPass, err := r.storeRun(w, msgs[start:i], isApply)
		if err != nil {
			return false, err
		}
		if needsPass {
			r.process(onOther)
		}
		if isApply {
			r.applyq.put(m)
			r.viaLog.Add(-1)
			start = i + 1
			continue
		}
		if err := r.installSnapshot(w, m); err != nil {
			return false, err
		}
		start = i
	}
	return r.storeRun(w, msgs[start:], flush)
}

// storeRun stores and acknowledges messages, and reports whether a pass has to follow. The first message may carry a
// snapshot, which must already be installed.
func (r *Replica) storeRun(w *logWriter, msgs []*pb.Message, flush bool) (needsPass bool, err error) {
	// A commit index behind the snapshot must not stay on disk: etcd refuses
	// to start from such a log.
	flush = flush || len(msgs) > 0 && msgs[0].Snapshot != nil
	if err := w.store(msgs, flush); err != nil {
		return false, err
	}
	worked := false
	for _, m := range msgs {
		r.unstored.Add(-entriesBytes(m.Entries))
		if isWork(m) {
			r.storing.Add(-1)
			worked = true
		}
	}
	return r.reply(msgs) || worked, nil
}

// OnLog runs f on the log goroutine and returns f's error. f runs after everything queued before it, and after
// the newest commit index has been written. The log is not written while f runs. An error from f does not stop
// the replica. Do not call OnLog while applying entries, because the log goroutine may be the one applying them.
func (r *Replica) OnLog(f func() error) error {
	done := make(chan error, 1)
	if !r.logq.do(func() { done <- f() }) {
		return ErrStopped
	}
	select {
	case err := <-done:
		return err
	case <-r.stop:
		return ErrStopped
	}
}

// logWriter is the state of the log goroutine.
type logWriter struct {
	log     Log
	storage *storage
	stored  *pb.HardState // newest hard state; its commit may not be on disk
	behind  bool          // stored.Commit is not on disk yet
	ents    []*pb.Entry
}

// store makes a batch of MsgStorageAppend durable, then visible to raft. Unless the flush argument is true, a
// new commit index on its own waits for the next write, because raft can recover it after a crash.
func (w *logWriter) store(msgs []*pb.Message, flush bool) error {
	mustSync := false
	w.ents = w.ents[:0]
	for _, m := range msgs {
		w.add(m.Entries)
		if m.Term != nil || m.Vote != nil || m.Commit != nil {
			mustSync = mustSync || m.GetTerm() != w.stored.GetTerm() || m.GetVote() != w.stored.GetVote()
			w.stored = &pb.HardState{
				Term:   proto.Uint64(m.GetTerm()),
				Vote:   proto.Uint64(m.GetVote()),
				Commit: proto.Uint64(m.GetCommit()),
			}
			w.behind = true
		}
	}
	mustSync = mustSync || len(w.ents) > 0 || flush && w.behind
	if !mustSync {
		return nil
	}
	var hs *pb.HardState
	if w.behind {
		hs = w.stored
	}
	if err := w.log.Append(hs, w.ents, mustSync); err != nil {
		return fmt.Errorf("write the raft log: %w", err)
	}
	w.behind = false
	w.storage.Append(w.ents)
	clear(w.ents)
	return nil
}

// add adds entries to the batch. Entries from a new leader may replace some of the batch's entries, which
// then need not be written.
func (w *logWriter) add(ents []*pb.Entry) {
	if len(ents) > 0 && len(w.ents) > 0 {
		from, at := w.ents[0].GetIndex(), ents[0].GetIndex()
		switch keep := at - from; {
		case at <= from:
			w.ents = w.ents[:0]
		case keep < uint64(len(w.ents)):
			w.ents = w.ents[:keep]
		}
	}
	w.ents = append(w.ents, ents...)
}

// reply delivers the responses attached to msgs. Responses for the local raft node go to the inbox, and the
// others are sent to their members. It reports whether there were any local responses.
func (r *Replica) reply(msgs []*pb.Message) bool {
	var own, out []*pb.Message
	for _, m := range msgs {
		for _, resp := range m.Responses {
			if base.MemberID(resp.GetTo()) == r.cfg.ID {
				own = append(own, resp)
			} else {
				out = appendResponse(out, resp)
			}
		}
	}
	if len(out) > 0 {
		r.cfg.Transport.Send(out)
		r.cfg.Transport.Flush()
	}
	if len(own) == 0 {
		return false
	}
	return r.inbox.putAcks(own)
}

// appendResponse appends a response. A MsgAppResp replaces the preceding MsgAppResp if that has a lower
// index, so that a batch is acknowledged only once.
func appendResponse(out []*pb.Message, m *pb.Message) []*pb.Message {
	if n := len(out); n > 0 && m.GetType() == pb.MsgAppResp && !m.GetReject() {
		last := out[n-1]
		if last.GetType() == pb.MsgAppResp && !last.GetReject() && last.GetTo() == m.GetTo() &&
			last.GetTerm() == m.GetTerm() {
			if last.GetIndex() <= m.GetIndex() {
				out[n-1] = m
			}
			return out
		}
	}
	return append(out, m)
}
