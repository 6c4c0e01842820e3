package watch

import "keelson/internal/base"

// Source returns the newest published view of the store's history. The caller releases it. Called
// with the hub's lock held: it must not block. Batches passed to Publish are visible in all views
// returned afterwards.
type Source func() SourceView

// SourceView is an immutable view of history until Release, also during compaction. One goroutine
// at a time uses it.
type SourceView interface {
	Revision() int64
	// CompactRevision is -1 if history was never compacted.
	CompactRevision() int64
	// Scan calls yield for each change whose main revision is in [from, to], in order, until it
	// returns false. With from >= CompactRevision none is missing. An event's bytes are valid
	// during yield only.
	Scan(from, to int64, yield func(base.Event) bool) error
	// KVAt returns the marshaled KeyValue written at rev, valid until Release. It returns false if
	// there is none, or no longer. It may be called during a Scan.
	KVAt(rev base.Revision) ([]byte, bool, error)
	// Release must not block.
	Release()
}
