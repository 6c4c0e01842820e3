package server

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// read is an asynchronous range that waits for a read-index round.
type read struct {
	req wire.RangeRequest
	who auth.Caller // the caller at the time of the request, who had permission to read the range
}

// readLoop serves the asynchronous reads whose read-index round has ended. It reads small ranges one after
// another, and starts a goroutine for each large range.
func (s *Server) readLoop() {
	var dst []byte
	var out flushers
	for {
		select {
		case <-s.reads.Ended():
		case <-s.life.Done():
			return
		}
		authOn := s.cfg.Machine.Auth.View().Enabled()
		budget := readLoopBytes
		for _, round := range s.reads.TakeEnded() {
			for _, id := range round.IDs {
				if w := s.waiters.take(id); w != nil {
					err := round.Err
					if err == nil && authOn {
						err = w.read.checkCaller()
					}
					dst = s.readFor(w, err, dst[:0], &budget, &out)
				}
			}
		}
		out.flush()
	}
}

// readLoopBytes is how many response bytes readLoop reads itself in one pass. The remaining responses are read
// on separate goroutines, once their clients have the budget for them.
const readLoopBytes = 4 << 20

// checkCaller is called when authentication is on. If it was off at the time of the request,
// the user is not known, and the client has to try again.
func (r *read) checkCaller() error {
	if r.who.MayAll() {
		return errs.ErrAuthOldRevision
	}
	return nil
}

// readFor serves one read and subtracts the size of the response from budget. It returns dst for reuse by the
// next read.
func (s *Server) readFor(w *waiter, err error, dst []byte, budget *int, out *flushers) []byte {
	agreed := s.cfg.Clock.Now()
	if err == nil {
		v := s.kv.View()
		if !s.isSmallRange(&w.read.req, v) {
			v.Release()
			s.readLarge(w, agreed)
			return dst
		}
		var large *wire.Frame
		var how readSteps
		dst, large, how, err = s.readSmall(&w.read.req, v, dst, min(sourceBytes, max(smallMessage+1, *budget)), agreed)
		v.Release()
		if errors.Is(err, errNotInline) {
			s.readLarge(w, agreed)
			return dst
		}
		if err == nil {
			err = w.read.who.CheckStill(s.cfg.Machine.Auth)
		}
		made := outcome{err: err, msg: dst, frame: large}
		*budget -= made.size()
		s.rangeDone(&w.read.req, w.start, how, made.size(), err)
		out.add(s.finish(w, made, agreed))
	} else {
		s.rangeDone(&w.read.req, w.start, readSteps{agreed: agreed}, 0, err)
		out.add(s.finish(w, outcome{err: err}, agreed))
	}
	return dst
}

// readLarge serves a read on a separate goroutine.
func (s *Server) readLarge(w *waiter, agreed time.Time) {
	read := func() {
		src, how, err := s.rangeFor(s.life.Context(), w.from, w.read.who, &w.read.req, readSteps{agreed: agreed})
		out := outcome{src: src, err: err}
		s.rangeDone(&w.read.req, w.start, how, out.size(), err)
		s.finish(w, out, agreed).Flush()
	}
	if !s.life.Go("large read", read) {
		s.finish(w, outcome{err: errs.ErrStopped}, agreed).Flush()
	}
}

// smallRange is how many keys are read inline, without a goroutine. That takes tens of microseconds.
const smallRange = 64

// errNotInline means that the values of a small range are too large to read inline, or are not in the page cache.
var errNotInline = errors.New("the read needs a goroutine")

// isSmallRange reports whether a range touches few keys.
func (s *Server) isSmallRange(r *wire.RangeRequest, v *mvcc.View) bool {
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

// readSmall reads a small range of less than maxBytes into dst or into a frame. If it returns errNotInline, it
// has built no response.
func (s *Server) readSmall(
	r *wire.RangeRequest,
	v *mvcc.View,
	dst []byte,
	maxBytes int,
	now time.Time,
) (msg []byte, large *wire.Frame, how readSteps, err error) {
	how.asked, how.agreed = true, now
	if !r.Range().IsSingle() {
		return s.readList(r, v, dst, maxBytes, how)
	}
	if isGet(r) && s.cold.isCold(v, r.Key) {
		return dst, nil, how, errNotInline
	}
	res, err := v.Range(context.Background(), state.RangeOptions(r))
	if err != nil {
		return dst, nil, how, s.readError(err)
	}
	how.read, how.count, how.revision, how.keys = s.cfg.Clock.Now(), res.Count, v.Revision(), len(res.KVs)
	s.cold.took(how.read.Sub(now))
	h := s.header(v.Revision())
	switch {
	case how.keys == 0 || len(res.KVs[0]) <= smallMessage:
		return wire.AppendRangeResponse(dst, h, res.KVs, res.More, res.Count), nil, how, nil
	case len(res.KVs[0]) >= maxBytes:
		return dst, nil, how, errNotInline
	}
	return dst, wire.NewRangeResponse(h, res.KVs, res.More, res.Count), how, nil
}

// readList is readSmall for a range of several keys. The size of the response is known before the keys are read.
func (s *Server) readList(
	r *wire.RangeRequest,
	v *mvcc.View,
	dst []byte,
	maxBytes int,
	how readSteps,
) (msg []byte, large *wire.Frame, _ readSteps, err error) {
	l, err := v.List(context.Background(), state.RangeOptions(r))
	if err != nil {
		return dst, nil, how, s.readError(err)
	}
	how.read, how.count, how.revision, how.keys = s.cfg.Clock.Now(), l.Count, v.Revision(), l.Len()
	src := &rangeSource{s: s, r: wire.NewRangeReader(s.header(v.Revision()), l, l.More, l.Count)}
	switch size := src.Size(); {
	case size >= maxBytes:
		return dst, nil, how, errNotInline
	case size > smallMessage:
		large, err = wire.ReadFrame(size, src)
		return dst, large, how, err
	default:
		msg = slices.Grow(dst, size)[:len(dst)+size]
		_, err = io.ReadFull(src, msg[len(dst):])
		return msg, nil, how, err
	}
}
