package readsvc

import (
	"context"
	"errors"
	"io"
	"slices"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// Range reads a range. See caller.Call for the ways in which it can end.
func (s *Service) Range(c *caller.Call, r *wire.RangeRequest) (resp caller.Response, err error) {
	rd := s.newRead(c)
	rd.rng = r
	err = s.admit(&rd)
	switch {
	case err == nil:
		resp, err = s.readRange(&rd)
	case errors.Is(err, caller.ErrWouldBlock):
		err = s.park(&rd)
	}
	if c.Pending == 0 && !errors.Is(err, caller.ErrWouldBlock) {
		s.rangeDone(&rd, resp, err)
	}
	return resp, err
}

// readRange responds to a range that has been admitted.
func (s *Service) readRange(rd *read) (caller.Response, error) {
	if !rd.call.Large {
		resp, err := s.readSmall(rd)
		if !errors.Is(err, errNotSmall) {
			return resp, err
		}
		rd.call.Large = true
	}
	if !rd.call.MayBlock() {
		return caller.Response{}, caller.ErrWouldBlock
	}
	l, v, err := s.list(rd)
	rd.asked = true
	if err != nil {
		return caller.Response{}, err
	}
	s.found(rd, v.View, l.Count, l.Len())
	return s.sourceOf(wire.NewRangeReader(s.cfg.Header(v.Revision()), l, l.More, l.Count), l.Count, v)
}

// smallRange is how many keys are read inline, without a goroutine. That takes tens of microseconds.
const smallRange = 64

// errNotSmall means that a range has too many keys or bytes to be read inline, or is not in the page cache.
var errNotSmall = errors.New("the response has to be a source")

// isSmallRange reports whether a range touches few keys.
func isSmallRange(r *wire.RangeRequest, v *mvcc.View) bool {
	if r.Range().IsSingle() {
		return true
	}
	o := state.RangeOptions(r)
	if r.SortOrder == 0 && !o.Filtered() && r.Revision == 0 && (r.CountOnly || r.Limit > 0 && r.Limit <= smallRange) {
		return true // the other keys are only counted, in the index
	}
	if r.Revision != 0 {
		return false
	}
	res, err := v.Range(context.Background(), mvcc.RangeOptions{KeyRange: r.Range(), CountOnly: true})
	return err == nil && res.Count <= smallRange
}

// readSmall builds the response to a range in the call's scratch buffer or in a frame, or returns errNotSmall.
func (s *Service) readSmall(rd *read) (caller.Response, error) {
	v, err := s.cfg.Store.ViewFor(rd.who)
	if err != nil {
		return caller.Response{}, err
	}
	defer v.Release()
	rd.asked = true
	switch {
	case rd.rng.Range().IsSingle():
		return s.readKey(rd, v)
	case isSmallRange(rd.rng, v):
		return s.readList(rd, v)
	}
	return caller.Response{}, errNotSmall
}

// readKey is readSmall for a single key.
func (s *Service) readKey(rd *read, v *mvcc.View) (caller.Response, error) {
	if isGet(rd.rng) && s.cold.isCold(v, rd.rng.Key) {
		return caller.Response{}, errNotSmall
	}
	res, err := v.Range(context.Background(), state.RangeOptions(rd.rng))
	if err != nil {
		return caller.Response{}, s.readError(err)
	}
	s.found(rd, v, res.Count, len(res.KVs))
	s.cold.took(rd.executed.Sub(rd.agreed))
	h := s.cfg.Header(v.Revision())
	switch {
	case len(res.KVs) == 0 || len(res.KVs[0]) <= caller.SmallResponse:
		rd.call.Scratch = wire.AppendRangeResponse(rd.call.Scratch[:0], h, res.KVs, res.More, res.Count)
		return caller.Response{Bytes: rd.call.Scratch}, nil
	case rd.mayBuild(len(res.KVs[0])):
		return caller.Response{Frame: wire.NewRangeResponse(h, res.KVs, res.More, res.Count)}, nil
	}
	return caller.Response{}, errNotSmall
}

// readList is readSmall for several keys. The size of the response is known before the keys are read.
func (s *Service) readList(rd *read, v *mvcc.View) (caller.Response, error) {
	l, err := v.List(context.Background(), state.RangeOptions(rd.rng))
	if err != nil {
		return caller.Response{}, s.readError(err)
	}
	s.found(rd, v, l.Count, l.Len())
	src := &source{s: s, r: wire.NewRangeReader(s.cfg.Header(v.Revision()), l, l.More, l.Count)}
	size := src.Size()
	if !rd.mayBuild(size) {
		return caller.Response{}, errNotSmall
	}
	if size > caller.SmallResponse {
		frame, err := wire.ReadFrame(size, src)
		return caller.Response{Frame: frame}, err
	}
	rd.call.Scratch = slices.Grow(rd.call.Scratch[:0], size)[:size]
	if _, err := io.ReadFull(src, rd.call.Scratch); err != nil {
		return caller.Response{}, err
	}
	return caller.Response{Bytes: rd.call.Scratch}, nil
}

// found records the result of searching the index.
func (s *Service) found(rd *read, v *mvcc.View, count int64, keys int) {
	rd.executed, rd.revision, rd.count, rd.keys = s.cfg.Clock.Now(), v.Revision(), count, keys
}

// rangeDone reports a range to the metrics and, if it was slow, to the log.
func (s *Service) rangeDone(rd *read, resp caller.Response, err error) {
	end := s.cfg.Clock.Now()
	took := end.Sub(rd.arrived)
	s.cfg.Metrics.Request("Range", took, err == nil)
	if rd.asked {
		s.cfg.Metrics.Operation(0, 0, 0, 1, 0)
		s.cfg.Metrics.RangeServed(end.Sub(rd.agreed), err == nil)
	}
	if s.cfg.Slow.IsSlow(took) {
		at := slowlog.Steps{Arrived: rd.arrived, Agreed: rd.agreed, Executed: rd.executed, Ended: end}
		res := slowlog.RangeResult{Keys: rd.keys, Count: rd.count, Revision: rd.revision, Size: resp.Size()}
		s.cfg.Slow.Range(rd.rng, at, res, err)
	}
}
