package watch

import "keelson/internal/base"

// Source returns the newest published view of the store's history, which the caller must release. It is called
// with the hub's lock held, so it must not block. Batches passed to Publish must be visible in all views
// returned afterward.
type Source func() SourceView

// SourceView is a view of history that does not change until Release is called, even during a compaction.
// Only one goroutine at a time uses it.
type SourceView interface {
	Revision() int64
	// CompactRevision is -1 if history was never compacted.
	CompactRevision() int64
	// Scan calls yield for each change whose main revision is in [from, to], in order, until yield
	// returns false. No change is missing as long as from >= CompactRevision. An event's bytes are only
	// valid until yield returns.
	Scan(from, to int64, yield func(base.Event) bool) error
	// KVAt returns the marshaled KeyValue written at rev, which is valid until Release. It returns false if
	// the record never existed or no longer exists. It may be called during a Scan.
	KVAt(rev base.Revision) ([]byte, bool, error)
	// Release must not block.
	Release()
}
