package revlog

import (
	"context"
	"runtime/pprof"

	"keelson/internal/base"
	"keelson/internal/storage/encryption"
)

// MetaWalk visits the Metas of a range of revisions in order, one slice at a time. It
// reads sidecars instead of records where it can: for a compaction of old history the
// values may be a hundred times as large, and not in the page cache. Between slices it
// holds no view, so it does not delay the deletion of files. Records that Reclaim has
// removed meanwhile may be visited or not.
//
//	sealed, with sidecar    read in a goroutine; slices are empty until it is there
//	sealed, without         reads the records
//	active                  reads the records
//
// Only one goroutine may use a MetaWalk.
type MetaWalk struct {
	log      *Log
	next, to base.Revision // the remaining range is [next, to)

	side     *sidecar // the current segment's sidecar; nil between segments
	sideLast base.Revision
	// ahead is non-nil while a sidecar is being read. It receives the sidecar, or nil if that is unusable.
	ahead   chan *sidecar
	aheadOf uint64 // ID of the segment whose sidecar is being read
	plain   uint64 // the last segment without a usable sidecar
}

// WalkMetas starts a walk over the revisions in the range [from, to).
func (l *Log) WalkMetas(from, to base.Revision) *MetaWalk {
	return &MetaWalk{log: l, next: from, to: to}
}

// Slice continues the walk on v, which must not be older than the views of earlier
// calls. It stops when yield returns false, when a sidecar is still being read, or at the end of
// the range, in which case done is true. The Meta and its key are valid until yield returns.
func (w *MetaWalk) Slice(v *View, yield func(m *Meta) bool) (done bool, err error) {
	for {
		if w.side != nil {
			if more := w.visitSidecar(yield); !more {
				return !w.next.Less(w.to), nil
			}
		}
		if !w.next.Less(w.to) {
			return true, nil
		}
		g := v.set.lowerBound(w.next)
		if g == len(v.set.sealed) {
			return w.visitRecords(&v.active, yield)
		}
		seg := v.set.sealed[g]
		switch {
		case !seg.info.First.Less(w.to):
			return true, nil
		case w.plain == seg.info.ID:
			more, err := w.visitRecords(&seg.source, yield)
			if !more || err != nil {
				return false, err
			}
			w.passed(seg.info.Last)
		case !w.loaded(seg):
			return false, nil
		}
	}
}

// passed notes that all revisions up to r were visited.
func (w *MetaWalk) passed(r base.Revision) {
	if !r.Less(w.next) {
		w.next = base.Revision{Main: r.Main, Sub: r.Sub + 1}
	}
}

// visitSidecar visits the remaining entries of the current sidecar, and reports whether the walk
// should continue afterward.
func (w *MetaWalk) visitSidecar(yield func(m *Meta) bool) (more bool) {
	var m Meta
	for w.side.left > 0 {
		if _, err := w.side.next(&m); err != nil {
			// Malformed despite its valid checksum: use the segment.
			w.plain, w.side = w.aheadOf, nil
			return true
		}
		switch {
		case m.Rev.Less(w.next):
			continue
		case !m.Rev.Less(w.to):
			w.next, w.side = w.to, nil
			return false
		}
		w.passed(m.Rev)
		if !yield(&m) {
			return false
		}
	}
	w.passed(w.sideLast)
	w.side = nil
	return true
}

// visitRecords visits the records of a segment, starting at w.next. It returns false if yield
// stopped the visit.
func (w *MetaWalk) visitRecords(src *source, yield func(m *Meta) bool) (done bool, err error) {
	return src.scan(src.tab.lowerBound(w.next), w.to, func(r Record) bool {
		w.passed(r.Rev)
		return yield(&r.Meta)
	})
}

// loaded starts reading the sidecar of a segment. It reports whether that is finished,
// with or without success.
func (w *MetaWalk) loaded(g *segment) bool {
	info := g.info
	if w.ahead == nil {
		w.ahead, w.aheadOf = make(chan *sidecar, 1), info.ID
		w.log.readAhead(info, g.file.key, w.ahead)
	}
	var side *sidecar
	select {
	case side = <-w.ahead:
		w.ahead = nil
	default:
		return false
	}
	if w.aheadOf != info.ID {
		return true // the segment was replaced meanwhile; the caller retries with the new one
	}
	w.side, w.sideLast = side, info.Last
	if side == nil {
		w.plain = info.ID
	}
	return true
}

// readAhead reads a sidecar in a goroutine, which Close awaits. It sends nil if the
// sidecar is missing or damaged.
func (l *Log) readAhead(info SegmentInfo, key *encryption.FileKey, to chan<- *sidecar) {
	read := func() {
		side, err := readSidecar(l.opts.FS, l.opts.Dir, info, key)
		if err != nil {
			side = nil
		}
		to <- side
	}
	if l.opts.Inline {
		read()
		return
	}
	l.readers.Go(func() {
		pprof.Do(context.Background(), pprof.Labels("keelson", "revlog sidecar reader"), func(context.Context) { read() })
	})
}
