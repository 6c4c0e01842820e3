package mvcc

import (
	"bytes"
	"sync/atomic"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// NeverCompacted is the compact revision of a store that was never compacted. It differs from
// 0, because a first compaction at revision 0 is accepted.
const NeverCompacted int64 = -1

// Entry is the latest version of a key in the index.
type Entry = keyindex.Entry

// Config configures a Store.
type Config struct {
	// Log holds the records. Only the store appends to it. The caller closes it after the store.
	Log    *revlog.Log
	Logger *zap.Logger
	// HashMaxBytes disables compaction hashes while the log has more live bytes than this. Zero means
	// no limit.
	HashMaxBytes int64
	// RunBytes is the size of the runs that Open sorts to rebuild the index, or 0 for the default. Sorting takes up to
	// seven times as much memory.
	RunBytes int
	// FS and IndexFile locate an index file written by Image.Write, which need not exist. If IndexFile
	// is empty, no index file is used.
	FS        vfs.FS
	IndexFile string
}

// Position is the part of a checkpoint that belongs to the store.
type Position struct {
	// Revision is the store's current revision, at least 1.
	Revision int64
	// CompactRev is the last compaction whose physical part is finished.
	CompactRev int64
	// Scheduled is the last accepted compaction. If it is above CompactRev, the compaction is unfinished:
	// reads below its revision are rejected, and Open resumes it.
	Scheduled int64
	// HashCache holds the encoded compaction hashes, or nil if there are none.
	HashCache []byte
}

// EmptyPosition returns the position of a new store.
func EmptyPosition() Position {
	return Position{Revision: 1, CompactRev: NeverCompacted, Scheduled: NeverCompacted}
}

// Store is the key space of one member.
type Store struct {
	// These fields are set once.
	dead      func(base.Revision) // called for each version that the index drops; see compact.go
	indexLag  int64               // see LoadedIndex
	indexFile IndexInfo
	walks     chan struct{} // see reader.walks

	// Any goroutine may use these fields. The store holds one reference to the view, which is nil after Close.
	view   atomic.Pointer[View]
	hashes atomic.Pointer[hashCache]

	// These fields are owned by the applier.
	cfg        Config
	log        *revlog.Log
	tree       *keyindex.Tree
	rev        int64        // revision of the last finished transaction
	compactRev int64        // last accepted compaction
	finished   int64        // last compaction whose physical part is finished
	pending    []base.Event // events since the last Publish, in revision order; used by reader.payload
	held       int          // see UnpublishedBytes
	dirty      bool         // the next Publish needs a new view
	digest     uint64       // see Digest
	tx         Tx           // reused for every transaction
	buf        []byte       // buffer for building a payload
	lastLookup lastLookup
	compaction compaction
}

// lastLookup is the position of the most recently looked up key. A request looks up a key
// before changing it, so remembering the position saves a second search.
type lastLookup struct {
	keyindex.Cursor
	key []byte // a copy, because callers reuse their buffers
}

// locate finds the key in the index.
func (s *Store) locate(key []byte) *keyindex.Cursor {
	if !s.tree.Valid(&s.lastLookup.Cursor) || !bytes.Equal(s.lastLookup.key, key) {
		s.lastLookup.key = append(s.lastLookup.key[:0], key...)
		s.lastLookup.Cursor = s.tree.Locate(s.lastLookup.key)
	}
	return &s.lastLookup.Cursor
}

// View returns the published view, which the caller must release. View takes no lock and never
// blocks. It must not be called after Close.
func (s *Store) View() *View {
	for {
		v := s.view.Load()
		if v == nil {
			panic("mvcc: View after Close")
		}
		if v.tryRef() {
			return v
		}
	}
}

// PublishedRevision returns the revision of the current view, or 0 after Close. It may be called from any goroutine.
func (s *Store) PublishedRevision() int64 {
	if v := s.view.Load(); v != nil {
		return v.Revision()
	}
	return 0
}

// Publish makes all changes since the last Publish visible to View at once, and returns their
// events. Only the applier may call it, between transactions.
func (s *Store) Publish() base.Batch {
	s.mustBeBetweenTxs("Publish")
	if s.dirty {
		s.installView()
	}
	b := base.Batch{Revision: s.rev, Events: s.pending}
	// The caller owns the events now. The next batch will probably have the same size; growing
	// a slice would copy the events several times.
	s.pending, s.held = nil, 0
	if n := len(b.Events); n > 0 {
		s.pending = make([]base.Event, 0, min(n, maxEventsAhead))
	}
	return b
}

// UnpublishedBytes estimates the memory that the changes since the last Publish hold. Only the applier may call it.
func (s *Store) UnpublishedBytes() int { return s.held }

// eventBytes is the size of an Event without the bytes that it refers to.
const eventBytes = 96

// Renew makes the next Publish install a new view even if nothing has changed. On an idle
// member this releases the files that revlog's Reclaim has replaced.
func (s *Store) Renew() { s.dirty = true }

// maxEventsAhead limits the memory allocated for the next batch after one huge transaction.
const maxEventsAhead = 1024

// installView publishes a view of the current state.
func (s *Store) installView() {
	v := &View{reader: reader{
		log:        s.log.Publish(),
		root:       s.tree.Freeze(),
		rev:        s.rev,
		compactRev: s.compactRev,
		walks:      s.walks,
	}}
	v.refs.Store(1)
	s.dirty = false
	if old := s.view.Swap(v); old != nil {
		old.Release()
	}
}

// Capture returns the position for a checkpoint. The log's manifest must be captured between
// the same two batches. Only the applier may call it, after Publish.
func (s *Store) Capture() Position {
	s.mustBeBetweenBatches("Capture")
	return Position{
		Revision:   s.rev,
		CompactRev: s.finished,
		Scheduled:  s.compactRev,
		HashCache:  s.hashes.Load().encode(),
	}
}

// Revision returns the current revision, including unpublished changes. Only the applier may call it.
func (s *Store) Revision() int64 { return s.rev }

// CompactRevision returns the last accepted compaction, published or not. Only the applier may call
// it; readers use View.CompactRevision.
func (s *Store) CompactRevision() int64 { return s.compactRev }

// Close cancels the current hash and releases the published view. All readers and the applier
// must have ended. The caller closes the log afterwards.
func (s *Store) Close() {
	s.hashes.Load().close()
	if v := s.view.Swap(nil); v != nil {
		v.Release()
	}
}

func (s *Store) mustBeBetweenTxs(op string) {
	if s.tx.open {
		panic("mvcc: " + op + " inside a transaction")
	}
}

func (s *Store) mustBeBetweenBatches(op string) {
	s.mustBeBetweenTxs(op)
	if len(s.pending) > 0 {
		panic("mvcc: " + op + " before Publish of the changes made")
	}
}
