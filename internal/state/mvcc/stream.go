package mvcc

import (
	"context"

	"keelson/internal/base/errs"
)

// Stream reads a range in chunks, all at the revision of the first chunk. It holds no view between chunks, so
// a slow client does not delay the deletion of files. If its revision is compacted in the meantime, the stream
// ends with errs.ErrCompacted, as in etcd.
//
// Only one goroutine may use a Stream. Close releases the last chunk.
type Stream struct {
	o    RangeOptions
	view *View  // the view that the last chunk was read from
	rev  int64  // set by the first chunk
	next []byte // start of the next chunk; nil before the first
	left int64  // keys left until the limit; only if o.Limit > 0
	sum  int64  // number of keys in the whole range at rev
}

// Chunk is a part of a streamed result. It is valid until the next call of Next or Close. Count
// and More describe the whole range, and are set in the last chunk only.
type Chunk struct {
	*Listing
	// Last reports whether the stream is complete.
	Last bool
}

// NewStream starts a streamed range. Chunks are in key order: sort order, target and revision
// filters are ignored, so the caller must reject requests that have them.
func NewStream(o RangeOptions) *Stream {
	o.SortOrder, o.SortTarget = SortNone, TargetKey
	o.MinMod, o.MaxMod, o.MinCreate, o.MaxCreate = 0, 0, 0, 0
	return &Stream{o: o, left: o.Limit}
}

// Next reads up to maxKeys keys, treating a maxKeys below 1 as 1. It never reads more keys than a Listing
// locates at a time. It must not be called after the last chunk. It takes over v, which must be the
// published view.
func (st *Stream) Next(ctx context.Context, v *View, maxKeys int) (Chunk, error) {
	st.Close()
	st.view = v
	if st.next == nil {
		if err := st.pin(v); err != nil {
			return Chunk{}, err
		}
	}
	if st.rev < v.compactRev {
		return Chunk{}, errs.ErrCompacted
	}
	if st.o.CountOnly {
		return Chunk{&Listing{Count: st.sum, Revision: v.rev}, true}, nil
	}
	o := st.o
	o.Key = st.next
	o.Limit = max(int64(maxKeys), 1)
	if st.o.Limit > 0 {
		o.Limit = min(o.Limit, st.left)
	}
	if o.IsSingle() {
		o.Limit = 0
	}
	l, err := v.listed(ctx, &o, false, true, func(c *collector) error { return c.run(st.rev) })
	if err != nil {
		return Chunk{}, err
	}
	if l.rest != nil { // the remaining keys go into the next chunk
		l.rest, l.More = nil, true
	}
	if st.o.Limit > 0 {
		st.left -= int64(l.Len())
	}
	if !l.More || st.o.Limit > 0 && st.left == 0 {
		l.Count = st.sum
		return Chunk{l, true}, nil
	}
	st.next = append(l.last, 0)
	l.Count, l.More = 0, false
	return Chunk{l, false}, nil
}

// pin sets the revision and counts the range, which is cheap as long as the revision is
// current.
func (st *Stream) pin(v *View) error {
	rev, err := v.resolve(st.o.Revision)
	if err != nil {
		return err
	}
	st.rev = rev
	st.sum = v.count(st.o.KeyRange, rev)
	st.next = st.o.Key
	return nil
}

// Close releases the view of the last chunk.
func (st *Stream) Close() {
	if st.view != nil {
		st.view.Release()
		st.view = nil
	}
}
