package replica

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/storage/wal"
)

// memLog is a raft log in memory. Tests can make it stall or fail. It copies entries, like a disk.
type memLog struct {
	mu      sync.Mutex
	before  base.Index // ents[i] has index before+i+1
	term    base.Term  // term of the entry at index "before"
	ents    []*pb.Entry
	hard    *pb.HardState
	synced  *pb.HardState // the hard state that survives a power cut
	snaps   []base.Index  // recorded by SaveSnapshot
	err     error
	snapErr error // returned by SaveSnapshot
	full    bool  // whether appends are limited to the free bytes below
	free    int64 // decreases with each append
	appends int
	reads   int
	damaged base.Index    // ReadEntries fails for ranges with this entry
	stall   chan struct{} // if not nil, Append waits until it is closed
	holds   chan struct{} // like the stall channel, but only for appends with entries
	stalled bool          // an Append has blocked on the stall channel
}

func (l *memLog) Append(hs *pb.HardState, ents []*pb.Entry, mustSync bool) error {
	l.mu.Lock()
	stall, holds := l.stall, l.holds
	l.stalled = l.stalled || stall != nil
	l.mu.Unlock()
	if stall != nil {
		<-stall
	}
	if holds != nil && len(ents) > 0 {
		<-holds
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	l.appends++
	if need := entriesBytes(ents); l.full {
		if need > l.free {
			return fmt.Errorf("out of space: need %d bytes, have %d", need, l.free)
		}
		l.free -= need
	}
	if hs != nil {
		l.hard = proto.Clone(hs).(*pb.HardState)
	}
	if mustSync {
		l.synced = l.hard
	}
	for _, e := range ents {
		at := int(e.GetIndex()) - int(l.before) - 1
		if at < 0 || at > len(l.ents) {
			return fmt.Errorf("entry %d does not continue %d to %d", e.GetIndex(), l.before, int(l.before)+len(l.ents))
		}
		l.ents = append(l.ents[:at:at], proto.Clone(e).(*pb.Entry))
	}
	for i, e := range ents { // the real log requires consecutive indexes
		if e.GetIndex() != ents[0].GetIndex()+uint64(i) {
			return wal.ErrOutOfOrder
		}
	}
	return nil
}

// keeps reports whether everything that a message promises is on disk: the term, a vote, entries. A
// later term ends the promise.
func (l *memLog) keeps(m *pb.Message) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch term := l.synced.GetTerm(); {
	case m.GetType() != pb.MsgVoteResp && m.GetType() != pb.MsgAppResp || term > m.GetTerm():
		return true
	case term < m.GetTerm():
		return false
	case m.GetReject():
		return true
	case m.GetType() == pb.MsgVoteResp:
		return l.synced.GetVote() == m.GetTo()
	}
	return uint64(l.last()) >= m.GetIndex()
}

// SaveSnapshot does the same as the real log: if the entry at the index is missing or has another
// term, all entries are discarded.
func (l *memLog) SaveSnapshot(index base.Index, term base.Term, conf *pb.ConfState) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := cmp.Or(l.err, l.snapErr); err != nil {
		return err
	}
	if conf == nil {
		return errors.New("a snapshot without a configuration")
	}
	l.snaps, l.synced = append(l.snaps, index), l.hard
	if t, err := l.termLocked(index); err == nil && t == term || index < l.before {
		return nil
	}
	l.before, l.term, l.ents = index, term, nil
	return nil
}

// release deletes the entries below the given index, as ReleaseTo does.
func (l *memLog) release(first base.Index) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if first <= l.before+1 {
		return
	}
	t, err := l.termLocked(first - 1)
	if err != nil {
		panic(err)
	}
	l.ents = l.ents[first-1-l.before:]
	l.before, l.term = first-1, t
}

// FreeSpace implements Log. It reports plenty of space unless a limit is set.
func (l *memLog) FreeSpace() (bytes int64, ahead bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.full {
		return l.free, false
	}
	return 1 << 40, true
}

func (l *memLog) AwaitSpace() bool {
	_, ahead := l.FreeSpace()
	return ahead
}

func (l *memLog) ReadEntries(lo, hi base.Index, maxBytes uint64) ([]*pb.Entry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	switch {
	case lo <= l.damaged && l.damaged < hi:
		return nil, errDisk
	case lo <= l.before:
		return nil, wal.ErrCompacted
	case hi-1 > l.last():
		return nil, wal.ErrUnavailable
	}
	return append([]*pb.Entry(nil), limit(l.ents[lo-1-l.before:hi-1-l.before], maxBytes)...), nil
}

// open reads the log starting at the entry after the given state, as the real log does.
func (l *memLog) open(index base.Index, term base.Term, c *Config) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err, l.snapErr, l.stall = nil, nil, nil
	if t, err := l.termLocked(index); index > 0 && (err != nil || t != term) {
		if err == nil || index > l.before {
			l.before, l.term, l.ents = index, term, nil
		}
	}
	c.HardState, c.Applied, c.Last = &pb.HardState{}, index, l.last()
	if l.hard != nil {
		c.HardState = proto.Clone(l.hard).(*pb.HardState)
	}
	if c.HardState.GetCommit() < uint64(index) {
		c.HardState.Commit = proto.Uint64(uint64(index))
	}
	c.First, c.FirstTerm = l.before+1, l.term
	c.Entries = l.ents[index-l.before:]
}

func (l *memLog) last() base.Index { return l.before + base.Index(len(l.ents)) }

func (l *memLog) Term(i base.Index) (base.Term, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.termLocked(i)
}

func (l *memLog) termLocked(i base.Index) (base.Term, error) {
	switch {
	case i == l.before:
		return l.term, nil
	case i < l.before:
		return 0, wal.ErrCompacted
	case i > l.last():
		return 0, wal.ErrUnavailable
	}
	return base.Term(l.ents[i-l.before-1].GetTerm()), nil
}

func (l *memLog) set(f func(*memLog)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}
