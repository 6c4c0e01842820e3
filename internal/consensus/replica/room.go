package replica

import (
	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft's entries must be stored: if the log had no room for one the member would stop. So raft gets
// only entries that fit. The others wait when the disk is full:
//
//	own proposals        are held, as without a leader, until there is room or they are withdrawn
//	forwarded proposals  wait with those that wait for a leader
//	entries of a leader  are dropped; the leader sends them again
//
// Committed entries must be applied, which takes room in the machine. An entry waits until it fits
// together with those not yet applied. If it would not fit even after them, it is refused (own), or
// dropped unless another member can take over (forwarded).
//
// Usually the log is just creating the next segment, and a pass follows. If it cannot,
// Machine.LogFull is called, and what waits is tried again in each pass, at least once per tick. If
// the shortage lasts, the member's condition becomes OutOfSpace (condition.go).

// recordBytes is more than the log writes for an entry in addition to its data, encrypted or not.
const recordBytes = 96

// logRoom is what one pass may add to the log.
type logRoom struct {
	bytes int64
	// spare: nothing is queued for the log, and the log has the next segment. Then the first entry
	// may be larger than a segment.
	spare bool
	short bool // something had to wait
}

// RoomyMachine is a Machine that knows how much it can store.
type RoomyMachine interface {
	// Room returns how many bytes can certainly be stored. plenty means that weighing entries is
	// not necessary. Called with the raft lock held. It must not block.
	Room() (bytes int64, plenty bool)
	// Weight returns about how many bytes applying an entry with this data stores at most. Called
	// with the raft lock held.
	Weight(data []byte) int64
}

// machineRoom is what one pass may add to the machine.
type machineRoom struct {
	bytes  int64
	plenty bool
	idle   bool // everything queued is applied
}

// measureRoom runs at the start of a pass. It reads what is queued before it reads the room, so
// that bytes are counted twice rather than not at all.
func (r *Replica) measureRoom() {
	queued := r.unstored.Load()
	bytes, ahead := r.cfg.Log.Room()
	r.room = logRoom{bytes: bytes - queued, spare: ahead && queued == 0}
	if r.roomy == nil {
		r.space.plenty = true
		return
	}
	applied := r.applied.Load()
	done := r.appliedBytes.Load()
	if applied >= r.lastQueued {
		r.queuedBytes = done // entries that were replaced are never applied
	}
	space, plenty := r.roomy.Room()
	coming := max(r.queuedBytes-done, 0)
	r.space = machineRoom{bytes: space - coming, plenty: plenty, idle: coming == 0}
}

// fit says whether entries fit into the machine.
type fit int

const (
	fits fit = iota
	fitsLater
	fitsNot
)

// fitsMachine reserves room in the machine for entries, if there is enough.
func (r *Replica) fitsMachine(ents ...*pb.Entry) fit {
	if r.space.plenty {
		return fits
	}
	need := int64(0)
	for _, e := range ents {
		if e.GetType() == pb.EntryNormal && len(e.Data) > 0 {
			need += r.roomy.Weight(e.Data)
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
	r.noteShortage()
	return fitsNot
}

// awaitRoom runs at the end of a pass in which something had to wait for room in the log.
func (r *Replica) awaitRoom() {
	if !r.awaitingRoom.CompareAndSwap(false, true) {
		return
	}
	r.logq.do(func() {
		ahead := r.cfg.Log.AwaitRoom()
		r.awaitingRoom.Store(false)
		if ahead {
			r.inbox.signal()
		} else {
			r.condition.logExhausted.Store(true)
			r.cfg.Machine.LogFull()
		}
	})
}

// take reserves room for an entry with dataBytes of data, if there is enough.
func (l *logRoom) take(dataBytes int) bool {
	need := int64(dataBytes) + recordBytes
	if need > l.bytes && !l.spare {
		l.short = true
		return false
	}
	l.bytes, l.spare = l.bytes-need, false
	return true
}

// takeAll reserves room for the entries of a message.
func (l *logRoom) takeAll(ents []*pb.Entry) bool {
	return len(ents) == 0 || l.take(int(entriesBytes(ents))-recordBytes)
}

// entriesBytes returns at least what entries take in the log.
func entriesBytes(ents []*pb.Entry) (n int64) {
	for _, e := range ents {
		n += int64(len(e.Data)) + recordBytes
	}
	return n
}
