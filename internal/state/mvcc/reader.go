package mvcc

import (
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// reader is a consistent state to read from, belonging to a View or to a transaction in progress.
// All fields are set once.
type reader struct {
	log        *revlog.View
	root       keyindex.Root
	rev        int64        // the current revision of this state
	compactRev int64        // reads below this revision are rejected; may be NeverCompacted
	pending    []base.Event // changes not yet in the log view, in revision order; only set in a transaction
	// walks is a semaphore with one slot per CPU. A large sorted or filtered range takes a slot, because
	// it may visit all of its keys without pausing, and because sorting needs 100 bytes per key. It is nil
	// in a transaction, which never waits.
	walks chan struct{}
}

// Revision returns the current revision of this state.
func (r *reader) Revision() int64 { return r.rev }

// CompactRevision returns the revision below which reads are rejected, or NeverCompacted.
func (r *reader) CompactRevision() int64 { return r.compactRev }

// Keys returns the number of live keys.
func (r *reader) Keys() int64 { return r.root.Len() }

// Get returns the index entry of a live key at the current revision. It reads no record.
func (r *reader) Get(key []byte) (Entry, bool) {
	e, ok := r.root.Get(key)
	if !ok || e.Tombstone {
		return Entry{}, false
	}
	return e, true
}

// KV returns the marshaled KeyValue of a live key at the current revision.
func (r *reader) KV(key []byte) (payload []byte, ok bool, err error) {
	e, ok := r.Get(key)
	if !ok {
		return nil, false, nil
	}
	payload, err = r.payload(e.Mod)
	return payload, err == nil, err
}

// Entries yields the live keys of a range at the current revision, in key order. It reads no
// records. The key is valid only until yield returns.
func (r *reader) Entries(kr base.KeyRange, yield func(key []byte, e Entry) bool) {
	if kr.IsSingle() {
		if e, ok := r.Get(kr.Key); ok {
			yield(kr.Key, e)
		}
		return
	}
	if kr.IsEmpty() {
		return
	}
	lo, hi := kr.Bounds()
	r.root.Scan(lo, hi, yield)
}

// Number selects one of the numeric fields of an Entry.
type Number = keyindex.Number

// The numeric fields of an Entry.
const (
	Version = keyindex.Version
	Create  = keyindex.Create
	Mod     = keyindex.Mod
	Lease   = keyindex.Lease
)

// AllCompare reports whether every live key in kr satisfies a comparison, and whether kr contains any
// live key. For each key, the holds function receives the result of comparing the selected numeric field with
// v, as by cmp.Compare. AllCompare usually takes O(log n); see keyindex.Root.AllCompare.
func (r *reader) AllCompare(kr base.KeyRange, of Number, v int64, holds func(order int) bool) (all, found bool) {
	if kr.IsEmpty() {
		return true, false
	}
	lo, hi := kr.Bounds()
	return r.root.AllCompare(lo, hi, of, v, holds)
}

// resolve validates a request's revision and returns the revision to read at.
func (r *reader) resolve(rev int64) (int64, error) {
	switch {
	case rev > r.rev:
		return 0, errs.ErrFutureRev
	case rev <= 0:
		return r.rev, nil
	case rev < r.compactRev:
		return 0, errs.ErrCompacted
	}
	return rev, nil
}

// count returns the number of keys of a range that are live at rev. It takes O(log n) at the
// current revision, and a walk over the range at an older one.
func (r *reader) count(kr base.KeyRange, rev int64) int64 {
	if kr.IsEmpty() {
		return 0
	}
	if kr.IsSingle() {
		if _, ok := r.modAt(kr.Key, rev); ok {
			return 1
		}
		return 0
	}
	lo, hi := kr.Bounds()
	if rev == r.rev {
		return r.root.Count(lo, hi)
	}
	return r.root.CountAt(lo, hi, rev)
}

// modAt returns a key's mod revision as of rev, and reports whether the key was live at rev.
func (r *reader) modAt(key []byte, rev int64) (base.Revision, bool) {
	mod, tombstone, ok := r.root.At(key, rev)
	return mod, ok && !tombstone
}

// payloads appends the payloads of revs to dst, in that order.
func (r *reader) payloads(dst [][]byte, revs []base.Revision) ([][]byte, error) {
	if len(r.pending) == 0 {
		before := len(dst)
		dst, err := r.log.GetAll(dst, revs)
		if err != nil {
			return dst, readError(revs[len(dst)-before], err)
		}
		return dst, nil
	}
	for _, rev := range revs {
		kv, err := r.payload(rev)
		if err != nil {
			return dst, err
		}
		dst = append(dst, kv)
	}
	return dst, nil
}

// payload returns the payload of a record. In a transaction the changes of the current batch
// are not in the log's view yet. They are found in the pending events, which have the same
// bytes and are sorted by revision.
func (r *reader) payload(rev base.Revision) ([]byte, error) {
	if n := len(r.pending); n > 0 && !rev.Less(r.pending[0].Rev) {
		i, ok := slices.BinarySearchFunc(r.pending, rev, func(e base.Event, rev base.Revision) int {
			return e.Rev.Compare(rev)
		})
		if ok {
			return r.pending[i].KV, nil
		}
	}
	kv, err := r.log.Get(rev)
	if err != nil {
		return nil, readError(rev, err)
	}
	return kv, nil
}
