package server

import (
	"context"

	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/state/mvcc"
)

// asksForOrder reports whether a streamed range is sorted by something other than the key. A
// request with a sort order would already have been rejected, so the order is ascending.
func asksForOrder(r *wire.RangeRequest) bool {
	return r.SortTarget != mvcc.TargetKey && !r.CountOnly
}

// streamSorted sends a sorted range in a single message, like Range, because the first key in order may be the
// last one read. etcd sorts each batch of ten keys separately, which gives the wrong order for longer ranges.
func (s *Server) streamSorted(
	ctx context.Context,
	from admission.Origin,
	r *wire.RangeRequest,
	send func(RangeSource) error,
) error {
	start := s.cfg.Clock.Now()
	l, v, err := s.list(ctx, from, r)
	s.pieceServed(start, err)
	if err != nil {
		return err
	}
	if l.More {
		s.pieceServed(start, nil) // etcd counts another range for the keys after the limit
	}
	h := s.header(l.Revision)
	src, err := s.sourceOf(wire.NewRangeStreamReader(&h, l, l.More, l.Count), l.Count, v)
	if err != nil {
		return err
	}
	return send(src)
}
