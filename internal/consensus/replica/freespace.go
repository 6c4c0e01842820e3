package replica

import (
	pb "go.etcd.io/raft/v3/raftpb"
)

// Once raft has an entry, the entry must be stored, or the member stops. Raft therefore gets only
// entries that are known to fit into the log. When the disk is full, the others wait:
//
//	own proposals        are held, as without a leader, until there is space or they are withdrawn
//	forwarded proposals  wait with those that wait for a leader
//	entries of a leader  are dropped; the leader sends them again
//
// Likewise, committed entries must be applied, which takes space in the machine. An entry waits until it
// fits together with the entries that are not applied yet. If it would not fit even after those, a local
// proposal is rejected, and a forwarded one is dropped unless another member can take over.
//
// Usually the log is just creating the next segment, and another pass follows. If the log cannot create it,
// Machine.LogFull is called, and the waiting entries are retried in each pass, at least once per tick. If
// the shortage lasts, the member's condition becomes OutOfSpace (condition.go).

// recordBytes is an upper bound on the log's overhead per entry, with or without encryption.
const recordBytes = 96

// logSpace is what one pass may add to the log.
type logSpace struct {
	bytes int64
	// spare is set if nothing is queued for the log and the next segment exists. In that case the first
	// entry may be larger than a segment.
	spare bool
	short bool // something had to wait for space
}

// SpaceReporter is an optional interface for a Machine that knows how much more it can store.
type SpaceReporter interface {
	// FreeSpace returns how many bytes can certainly be stored. The second result is true if there is so much space
	// that calling Weight is unnecessary. FreeSpace is called with the raft lock held and must not block.
	FreeSpace() (bytes int64, plenty bool)
	// Weight estimates the most bytes that applying an entry with this data can store. Called
	// with the raft lock held.
	Weight(data []byte) int64
}

// machineSpace is what one pass may add to the machine.
type machineSpace struct {
	bytes  int64
	plenty bool
	idle   bool // everything queued is applied
}

// measureSpace runs at the start of a pass. It reads the queued bytes before the free space, so
// that bytes are counted twice rather than not at all.
func (r *Replica) measureSpace() {
	queued := r.unstored.Load()
	bytes, ahead := r.cfg.Log.FreeSpace()
	r.logSpace = logSpace{bytes: bytes - queued, spare: ahead && queued == 0}
	applied := r.applied.Load()
	done := r.appliedBytes.Load()
	if applied >= r.lastQueued {
		r.queuedBytes = done // entries that were replaced are never applied
	}
	r.backlog = max(r.queuedBytes-done, 0)
	if r.spaceReporter == nil {
		r.space.plenty = true
		return
	}
	space, plenty := r.spaceReporter.FreeSpace()
	r.space = machineSpace{bytes: space - r.backlog, plenty: plenty, idle: r.backlog == 0}
}

// isBacklogFull reports whether proposals have to wait because this leader holds too many entries that are not
// applied yet. Raft has a similar limit, but it drops proposals. A pass follows when something is applied.
func (r *Replica) isBacklogFull() bool { return r.state.IsLeader && r.backlog >= r.cfg.MaxBacklogBytes }

// fit says whether entries fit into the machine.
type fit int

const (
	fits      fit = iota
	fitsLater     // may fit once the queued entries are applied
	tooLarge      // does not fit, and nothing is queued that could free space
)

// fitsMachine reserves space in the machine for entries, if there is enough.
func (r *Replica) fitsMachine(ents ...*pb.Entry) fit {
	if r.space.plenty {
		return fits
	}
	need := int64(0)
	for _, e := range ents {
		if e.GetType() == pb.EntryNormal && len(e.Data) > 0 {
			need += r.spaceReporter.Weight(e.Data)
		}
	}
	switch {
	case need == 0:
		return fits
	case need <= r.space.bytes:
		r.space.bytes -= need
		r.space.idle = false
		return fits
	case !r.space.idle:
		return fitsLater // a pass follows when something is applied
	}
	r.cfg.Machine.LogFull()
	r.condition.noteShortage()
	return tooLarge
}

// awaitLogSpace runs at the end of a pass in which something had to wait for space in the log.
func (r *Replica) awaitLogSpace() {
	if !r.awaitingLogSpace.CompareAndSwap(false, true) {
		return
	}
	r.logq.do(func() {
		ahead := r.cfg.Log.AwaitSpace()
		r.awaitingLogSpace.Store(false)
		if ahead {
			r.inbox.signal()
		} else {
			r.condition.logExhausted.Store(true)
			r.cfg.Machine.LogFull()
		}
	})
}

// take reserves space for an entry with dataBytes of data, if there is enough.
func (l *logSpace) take(dataBytes int) bool {
	need := int64(dataBytes) + recordBytes
	if need > l.bytes && !l.spare {
		l.short = true
		return false
	}
	l.bytes, l.spare = l.bytes-need, false
	return true
}

// takeAll reserves space for the entries of a message.
func (l *logSpace) takeAll(ents []*pb.Entry) bool {
	return len(ents) == 0 || l.take(int(entriesBytes(ents))-recordBytes)
}

// entriesBytes returns an upper bound on the space that entries take in the log.
func entriesBytes(ents []*pb.Entry) (n int64) {
	for _, e := range ents {
		n += int64(len(e.Data)) + recordBytes
	}
	return n
}
