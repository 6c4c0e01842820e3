package replica

import (
	"errors"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/storage/wal"
)

// storage is raft's view of the log (raft.Storage). The newest entries are in memory, older ones on
// disk:
//
//	first           cached[0]                    last
//	  |---- on disk ----|---- on disk and cached ----|
//
// The log goroutine appends entries after they are durable. Raft reads them.
type storage struct {
	log        Log
	logger     *zap.Logger
	hardState  *pb.HardState
	confState  *pb.ConfState
	cacheBytes int
	canSend    bool // Config.Snapshots is set

	mu        sync.Mutex
	first     base.Index
	firstTerm base.Term // term of first-1
	last      base.Index
	cached    []*pb.Entry
	bytes     int
	applied   applied

	// reads limits what raft reads from disk to send. Guarded by the raft lock.
	reads readBudget
	// reported is the first index of the last failed read that was logged. Guarded by the raft lock.
	reported base.Index
}

// applied is the last applied entry and its configuration.
type applied struct {
	index base.Index
	term  base.Term
	conf  *pb.ConfState // never changed
}

func newStorage(c *Config) *storage {
	s := &storage{
		log: c.Log, logger: c.Logger, hardState: c.HardState, confState: c.ConfState,
		cacheBytes: c.CacheBytes, canSend: c.Snapshots != nil,
		first: max(c.First, 1), firstTerm: c.FirstTerm, last: c.Last,
	}
	if s.confState == nil {
		s.confState = &pb.ConfState{}
	}
	s.Append(c.Entries)
	s.applied = applied{index: c.Applied, conf: s.confState}
	if c.Applied > 0 {
		// If the term is unknown it stays 0, and no snapshot can be sent until an entry is applied.
		s.applied.term, _ = s.termLocked(c.Applied)
	}
	return s
}

// Append adds durable entries. They replace older ones with the same indexes.
func (s *storage) Append(ents []*pb.Entry) {
	if len(ents) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	at := base.Index(ents[0].GetIndex())
	if n := len(s.cached); n > 0 {
		from := base.Index(s.cached[0].GetIndex())
		switch {
		case at <= from:
			clear(s.cached)
			s.cached, s.bytes = s.cached[:0], 0
		case at <= s.last:
			cut := int(at - from)
			for _, e := range s.cached[cut:] {
				s.bytes -= len(e.Data)
			}
			clear(s.cached[cut:])
			s.cached = s.cached[:cut]
		}
	}
	s.cached = append(s.cached, ents...)
	for _, e := range ents {
		s.bytes += len(e.Data)
	}
	s.last = base.Index(ents[len(ents)-1].GetIndex())
	s.trimLocked()
}

const (
	maxCachedEntries = 64 << 10
	// Applied entries are cached only for followers that lag. At least half of maxAppliedEntries stay in the
	// cache, which is as many as etcd keeps for such followers. Older entries are read from disk.
	maxAppliedEntries = 10_000
)

// trimLocked drops the older half of the cache when it is too large. Dropping half at once keeps the
// amortized cost of the copy low.
func (s *storage) trimLocked() {
	// The entries that are not applied yet do not count for maxAppliedEntries.
	waiting := int(min(s.last-min(s.applied.index, s.last), maxCachedEntries))
	if s.bytes <= s.cacheBytes && len(s.cached) <= min(waiting+maxAppliedEntries, maxCachedEntries) {
		return
	}
	drop, keep := 0, min(waiting+maxAppliedEntries/2, maxCachedEntries/2)
	for drop < len(s.cached)-1 && (s.bytes > s.cacheBytes/2 || len(s.cached)-drop > keep) {
		s.bytes -= len(s.cached[drop].Data)
		drop++
	}
	s.cached = append(make([]*pb.Entry, 0, max(1024, len(s.cached)-drop)), s.cached[drop:]...)
}

// Cache holds the newest entries of the log in memory. It may be used from any goroutine.
type Cache interface {
	// Shrink frees the entries that have been applied. They are cached only for followers that lag, and can be read
	// from disk instead, so call it when there have been few writes for a while.
	Shrink()
}

// Shrink implements Cache. It keeps the last entry, whose term raft often needs.
func (s *storage) Shrink() {
	s.mu.Lock()
	defer s.mu.Unlock()
	drop := 0
	for drop < len(s.cached)-1 && base.Index(s.cached[drop].GetIndex()) <= s.applied.index {
		s.bytes -= len(s.cached[drop].Data)
		drop++
	}
	s.cached = slices.Clone(s.cached[drop:])
}

// Compact makes the given index the first index of the log. The log on disk may then delete earlier entries.
func (s *storage) Compact(first base.Index) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if first <= s.first || first > s.last+1 {
		return nil
	}
	t, err := s.termLocked(first - 1)
	if err != nil {
		return err
	}
	s.first, s.firstTerm = first, t
	return nil
}

func (s *storage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return s.hardState, s.confState, nil
}

func (s *storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	s.mu.Lock()
	if base.Index(lo) < s.first {
		s.mu.Unlock()
		return nil, raft.ErrCompacted
	}
	if base.Index(hi) > s.last+1 {
		s.mu.Unlock()
		return nil, raft.ErrUnavailable
	}
	if len(s.cached) > 0 && lo >= s.cached[0].GetIndex() {
		from := s.cached[0].GetIndex()
		ents := limit(s.cached[lo-from:hi-from:hi-from], maxSize)
		s.mu.Unlock()
		return append([]*pb.Entry(nil), ents...), nil
	}
	if len(s.cached) > 0 {
		hi = min(hi, s.cached[0].GetIndex()) // the on-disk copies of cached entries may be damaged
	}
	s.mu.Unlock()
	if !s.reads.allow(lo) {
		return nil, nil // raft sends an empty message, or none
	}
	ents, err := s.log.ReadEntries(base.Index(lo), base.Index(hi), min(maxSize, maxReadBytes))
	s.reads.done(lo, len(ents))
	if err != nil {
		return nil, s.readFailed(base.Index(lo), err)
	}
	return ents, nil
}

// A leader reads the entries for a lagging follower from disk with the raft lock held, which delays
// heartbeats. Reads of entries that are to be sent are therefore limited: each read is small, there is one
// read per message from a follower, and there are only a few reads per pass. A pass then takes a few
// milliseconds longer, or tens of milliseconds if the disk has to seek. A follower gets 1 MiB for each of
// its acknowledgments. A follower that got nothing is served after its next message.
const (
	maxReadBytes    = 1 << 20
	maxReadsPerPass = 4
)

// readBudget enforces these limits. If a read begins where another read in the same step ended, the two reads
// are for the same follower.
type readBudget struct {
	limited bool
	left    int      // reads left in this pass
	ends    []uint64 // end indexes of the reads in this step
}

func (b *readBudget) reset() { b.left = maxReadsPerPass }

// sending limits the reads of a step that reads entries only to send them. It must not be used for
// a step that may read committed entries: raft needs those.
func (b *readBudget) sending(step func() error) error {
	b.limited, b.ends = true, b.ends[:0]
	defer func() { b.limited = false }()
	return step()
}

func (b *readBudget) allow(lo uint64) bool {
	return !b.limited || b.left > 0 && !slices.Contains(b.ends, lo)
}

func (b *readBudget) done(lo uint64, n int) {
	if b.limited {
		b.left--
		b.ends = append(b.ends, lo+uint64(n))
	}
}

// raftError translates an error from Log.Term into ErrUnavailable or ErrCompacted. Raft handles both by
// sending a snapshot, and would panic on any other error.
func raftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, wal.ErrUnavailable):
		return raft.ErrUnavailable
	}
	return raft.ErrCompacted
}

// limit returns the longest prefix of ents that fits in maxSize bytes, but at least one entry.
func limit(ents []*pb.Entry, maxSize uint64) []*pb.Entry {
	var size uint64
	for i, e := range ents {
		size += uint64(len(e.Data)) + 24 // index, term and tags
		if i > 0 && size > maxSize {
			return ents[:i]
		}
	}
	return ents
}

func (s *storage) Term(i uint64) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.termLocked(base.Index(i))
	return uint64(t), err
}

func (s *storage) termLocked(i base.Index) (base.Term, error) {
	switch {
	case i == s.first-1:
		return s.firstTerm, nil
	case i < s.first:
		return 0, raft.ErrCompacted
	case i > s.last:
		return 0, raft.ErrUnavailable
	}
	if len(s.cached) > 0 {
		if from := base.Index(s.cached[0].GetIndex()); i >= from {
			return base.Term(s.cached[i-from].GetTerm()), nil
		}
	}
	t, err := s.log.Term(i)
	return t, raftError(err)
}

func (s *storage) LastIndex() (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(s.last), nil
}

func (s *storage) FirstIndex() (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(s.first), nil
}

func (s *storage) setApplied(a applied) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applied = a
}

// reset empties the log after a snapshot was installed.
func (s *storage) reset(a applied) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first, s.firstTerm, s.last = a.index+1, a.term, a.index
	clear(s.cached)
	s.cached, s.bytes = nil, 0
}

// Snapshot is called by raft when a follower needs entries that are no longer in the log. It
// returns only the metadata of the applied state; Config.Snapshots sends the state itself.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.canSend || s.applied.term == 0 || s.applied.index < s.first-1 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: proto.Uint64(uint64(s.applied.index)), Term: proto.Uint64(uint64(s.applied.term)),
		ConfState: proto.Clone(s.applied.conf).(*pb.ConfState),
	}}, nil
}
