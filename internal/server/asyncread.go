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
	who auth.Caller // at the time of the request; may read the range
}

// readLoop reads for asynchronous requests whose round has ended: small ranges one after the
// other, large ones on goroutines of their own.
func (s *Server) readLoop() {
	var dst []byte
	var out lanes
	for {
		select {
		case <-s.reads.Ended():
		case <-s.life.Done():
			return
		}
		authOn := s.cfg.Machine.Auth.View().Enabled()
		room := readLoopBytes
		for _, round := range s.reads.TakeEnded() {
			for _, id := range round.IDs {
				if w := s.waiters.take(id); w != nil {
					err := round.Err
					if err == nil && authOn {
						err = w.read.checkCaller()
					}
					dst = s.readFor(w, err, dst[:0], &room, &out)
				}
			}
		}
		out.flush()
	}
}

// readLoopBytes is how many bytes of answers are read one after the other when rounds have ended.
// Others are read on goroutines, when their client has room for them.
const readLoopBytes = 4 << 20

// checkCaller is called when authentication is on. If it was off at the time of the request,
// the user is not known, and the client has to try again.
func (r *read) checkCaller() error {
	if r.who.MayAll() {
		return errs.ErrAuthOldRevision
	}
	return nil
}

// readFor answers one read, and takes the size of the answer from room. It returns dst for the next
// one.
func (s *Server) readFor(w *waiter, err error, dst []byte, room *int, out *lanes) []byte {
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
		dst, large, how, err = s.readSmall(&w.read.req, v, dst, min(sourceBytes, max(smallMessage+1, *room)), agreed)
		v.Release()
		if errors.Is(err, errNotInline) {
			s.readLarge(w, agreed)
			return dst
		}
		if err == nil {
			err = w.read.who.CheckStill(s.cfg.Machine.Auth)
		}
		made := outcome{err: err, msg: dst, frame: large}
		*room -= made.size()
		s.rangeDone(&w.read.req, w.start, how, made.size(), err)
		out.add(s.finish(w, made, agreed))
	} else {
		s.rangeDone(&w.read.req, w.start, readSteps{agreed: agreed}, 0, err)
		out.add(s.finish(w, outcome{err: err}, agreed))
	}
	return dst
}

// readLarge reads on a goroutine of its own.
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

// smallRange is how many keys are read without a goroutine of their own: some ten microseconds.
const smallRange = 64

// errNotInline means that a few keys hold more than may be read now, or are not in the page cache.
var errNotInline = errors.New("the read needs a goroutine")

// isSmallRange reports whether a range touches few keys.
func (s *Server) isSmallRange(r *wire.RangeRequest, v *mvcc.View) bool {
	if r.Range().IsSingle() {
		return true
	}
	if o := state.RangeOptions(
		r,
	); r.SortOrder == 0 && !o.Filtered() && r.Revision == 0 &&
		(r.CountOnly || r.Limit > 0 && r.Limit <= smallRange) {
		return true // the other keys are only counted, in the index
	}
	if r.Revision != 0 {
		return false
	}
	res, err := v.Range(context.Background(), mvcc.RangeOptions{KeyRange: r.Range(), CountOnly: true})
	return err == nil && res.Count <= smallRange
}

// readSmall reads a small range of less than most bytes into dst, or into a frame. After errNotInline no
// answer was made.
func (s *Server) readSmall(
	r *wire.RangeRequest,
	v *mvcc.View,
	dst []byte,
	most int,
	now time.Time,
) (msg []byte, large *wire.Frame, how readSteps, err error) {
	how.asked, how.agreed = true, now
	if !r.Range().IsSingle() {
		return s.readList(r, v, dst, most, how)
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
	case len(res.KVs[0]) >= most:
		return dst, nil, how, errNotInline
	}
	return dst, wire.NewRangeResponse(h, res.KVs, res.More, res.Count), how, nil
}

// readList is readSmall for several keys. Their size is known before they are read.
func (s *Server) readList(
	r *wire.RangeRequest,
	v *mvcc.View,
	dst []byte,
	most int,
	how readSteps,
) (msg []byte, large *wire.Frame, _ readSteps, err error) {
	l, err := v.List(context.Background(), state.RangeOptions(r))
	if err != nil {
		return dst, nil, how, s.readError(err)
	}
	how.read, how.count, how.revision, how.keys = s.cfg.Clock.Now(), l.Count, v.Revision(), l.Len()
	src := &rangeSource{s: s, r: wire.NewRangeReader(s.header(v.Revision()), l, l.More, l.Count)}
	switch size := src.Size(); {
	case size >= most:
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
