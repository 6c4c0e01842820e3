package replica

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// QuickMachine is a Machine that can do small pieces of work on a goroutine that is already awake.
type QuickMachine interface {
	// Quick reports whether each entry takes only some microseconds to apply. Called with the raft
	// lock held. It must not block.
	Quick(ents []*pb.Entry) bool
	// ServeReads is like Machine.ReadIndex, but is called without the raft lock, and may serve a few of the waiting
	// reads before it returns.
	ServeReads(id uint64, index base.Index)
}

// applyLoop applies everything that is committed as one batch. Between batches, and when idle, the
// machine does background work in small slices.
func (r *Replica) applyLoop() {
	var msgs []*pb.Message
	var ents []*pb.Entry
	more := true
	for {
		var ok bool
		var tasks []func()
		if msgs, tasks, ok = r.applyq.take(msgs, !more); !ok {
			return
		}
		ents = ents[:0]
		for _, m := range msgs {
			ents = append(ents, m.Entries...)
		}
		if len(ents) > 0 {
			if !r.apply(ents) {
				return
			}
			if r.reply(msgs) {
				r.process(onOther)
			}
			clear(ents)
		}
		for _, task := range tasks {
			task()
		}
		if r.stopped() {
			return // a task failed, so the state machine must no longer be used
		}
		var err error
		if more, err = r.cfg.Machine.Background(); err != nil {
			r.fail(err)
			return
		}
	}
}

// apply applies a batch. If that fails it stops the replica and returns false.
func (r *Replica) apply(ents []*pb.Entry) bool {
	if err := r.cfg.Machine.Apply(ents, r.applyConfChange); err != nil {
		r.fail(err)
		return false
	}
	last := ents[len(ents)-1]
	r.lastApplied.index, r.lastApplied.term = base.Index(last.GetIndex()), base.Term(last.GetTerm())
	r.storage.setApplied(r.lastApplied)
	r.appliedBytes.Add(entriesBytes(ents))
	r.applied.Store(last.GetIndex())
	r.appliedTerm.Store(last.GetTerm())
	return true
}

// applyConfChange changes raft's configuration and waits for it, because raft must have the change before
// the next entries are acknowledged. A nil cc stands for a change that the machine rejected; raft then gets
// a no-op change.
func (r *Replica) applyConfChange(cc *pb.ConfChange) *pb.ConfState {
	if cc == nil {
		cc = &pb.ConfChange{NodeId: proto.Uint64(raft.None)}
	}
	done := make(chan *pb.ConfState, 1)
	if !r.Do(func(*raft.RawNode) { done <- r.changeConf(cc) }) {
		return &pb.ConfState{}
	}
	select {
	case cs := <-done:
		r.lastApplied.conf = cs
		return cs
	case <-r.stop:
		return &pb.ConfState{}
	}
}

func (r *Replica) stopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}
