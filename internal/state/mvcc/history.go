package mvcc

import (
	"errors"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// LocalView is a View whose Scan and KVAt never wait for other members: a damaged record is an
// error.
type LocalView struct{ *View }

// Scan is like View.Scan.
func (v LocalView) Scan(from, to int64, yield func(base.Event) bool) error {
	return v.scan(v.log.Local(), from, to, yield)
}

// KVAt is like View.KVAt.
func (v LocalView) KVAt(rev base.Revision) (payload []byte, ok bool, err error) {
	return kvAt(v.log.Local(), rev)
}

// recordReader is a *revlog.View or a revlog.Local.
type recordReader interface {
	Get(rev base.Revision) ([]byte, error)
	Scan(from, to base.Revision, yield func(revlog.Record) bool) error
}

// Scan yields the changes whose main revision is in [from, to], in revision order. It is used by watches, and
// returns errs.ErrCompacted if the range starts below CompactRevision. An event is valid until yield returns.
func (v *View) Scan(from, to int64, yield func(base.Event) bool) error {
	return v.scan(v.log, from, to, yield)
}

func (v *View) scan(log recordReader, from, to int64, yield func(base.Event) bool) error {
	if from < v.compactRev {
		return errs.ErrCompacted
	}
	from, to = max(from, 0), min(to, v.rev)
	if from > to {
		return nil
	}
	return log.Scan(base.Revision{Main: from}, base.Revision{Main: to + 1}, func(r revlog.Record) bool {
		// A version at exactly the compact revision may already be dead, if the key was put and deleted in one
		// transaction. Such a version may be reclaimed at any time, so it is never returned.
		if r.Rev.Main <= v.compactRev && !v.retains(&r.Meta) {
			return true
		}
		return yield(base.Event{
			Delete: r.Tombstone,
			Rev:    r.Rev,
			Prev:   shownPrev(&r.Meta, v.root, v.compactRev),
			Key:    keyOf(r.KV),
			KV:     r.KV,
		})
	})
}

// shownPrev returns the revision to report as prev_kv for a change, which is the key's version at the
// preceding revision. This is usually m.Prev, or zero if there is no such version. The index is only needed
// if the key was changed twice in one transaction, or if m.Prev is unknown because the record was imported
// (in which case m.Prev equals m.Rev).
func shownPrev(m *revlog.Meta, root keyindex.Root, compactRev int64) base.Revision {
	switch {
	case !m.Tombstone && m.Create == m.Rev.Main:
		return base.Revision{} // a creation has no prev_kv
	case m.Rev.Main-1 < compactRev:
		return base.Revision{}
	case m.Prev.Main < m.Rev.Main:
		return m.Prev
	}
	prev, tombstone, ok := root.At(m.Key, m.Rev.Main-1)
	if !ok || tombstone {
		return base.Revision{}
	}
	return prev
}

// KVAt returns the payload of the put at rev, typically an Event.Prev. The ok result is false if the log does
// not have the record. Compacted records may be reclaimed at any time, so rev must either come from a Scan
// of this view or be above CompactRevision.
func (v *View) KVAt(rev base.Revision) (payload []byte, ok bool, err error) {
	return kvAt(v.log, rev)
}

func kvAt(log recordReader, rev base.Revision) (payload []byte, ok bool, err error) {
	if rev.IsZero() {
		return nil, false, nil
	}
	payload, err = log.Get(rev)
	switch {
	case err == nil:
		return payload, true, nil
	case errors.Is(err, revlog.ErrNotFound):
		return nil, false, nil
	}
	return nil, false, readError(rev, err)
}

// StoredRecord returns the record at rev as revlog.AppendRecord encodes it. A damaged record is an
// error; it is not fetched from other members.
func (v *View) StoredRecord(rev base.Revision) ([]byte, error) { return v.log.Stored(rev) }

// Records yields every record that the last compaction retains, in revision order: the content
// of etcd's "key" bucket after that compaction. A record is valid until yield returns.
func (v *View) Records(yield func(r revlog.Record) bool) error {
	return v.log.Scan(base.Revision{}, base.Revision{Main: v.rev + 1}, func(r revlog.Record) bool {
		if r.Rev.Main <= v.compactRev && !v.retains(&r.Meta) {
			return true
		}
		return yield(r)
	})
}

// retains reports whether the compaction at v.compactRev keeps a record at or below that revision. The record
// must be the newest version of its key as of v.compactRev, and be a put or a tombstone at exactly v.compactRev.
func (v *View) retains(m *revlog.Meta) bool {
	newest, tombstone, ok := v.root.At(m.Key, v.compactRev)
	return ok && newest == m.Rev && (!tombstone || m.Rev.Main == v.compactRev)
}
