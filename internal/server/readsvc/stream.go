package readsvc

import (
	"context"
	"math"
	"time"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// These constants size the messages of a RangeStream. The first messages are small, so that the client gets keys
// immediately. Later messages grow up to the request size limit, as in etcd, but never beyond the size of the
// pooled buffers.
const (
	firstChunkKeys  = 10
	maxChunkKeys    = 64 << 10
	maxStreamTarget = 1000 << 10
)

// RangeStream reads a range as a series of messages, all at one revision. Each message is sent before the next
// is read. The send function must close its source, which releases the view.
func (s *Service) RangeStream(ctx context.Context, r *wire.RangeRequest, send func(caller.RangeSource) error) error {
	rd := s.newRead(caller.Blocking(ctx))
	rd.rng = r
	if err := s.admit(&rd); err != nil {
		return err
	}
	if asksForOrder(r) {
		return s.streamSorted(&rd, send)
	}
	return s.stream(&rd, send)
}

func (s *Service) stream(rd *read, send func(caller.RangeSource) error) error {
	ctx, o := rd.call.Context, state.RangeOptions(rd.rng)
	all, _, err := s.estimate(rd)
	if err != nil {
		return err
	}
	reserved, err := reserve(ctx, max(8*int64(min(all, maxChunkKeys)), mvcc.KeysHold(o, math.MaxInt)))
	if err != nil {
		return err
	}
	defer reserved.Close()
	s.sources.Add(1)
	defer s.sources.Add(-1)
	st := mvcc.NewStream(o)
	defer st.Close()
	slots := rangeSlots(rd, all)
	var head *wire.ResponseHeader
	target := min(s.cfg.MaxRequestBytes, maxStreamTarget)
	for keys := firstChunkKeys; ; {
		c, err := s.nextPiece(rd, st, slots, min(keys, all), keys)
		if err != nil {
			return err
		}
		slots.begun = true
		if head == nil {
			h := s.cfg.Header(c.Revision) // the revision at the start of the stream
			head = &h
		}
		src := &source{s: s, count: c.Count, release: st.Close, slots: slots}
		if c.Last {
			src.r = wire.NewRangeStreamReader(head, c.Listing, c.More, c.Count)
			return send(src)
		}
		src.r = wire.NewRangeStreamReader(nil, c.Listing, false, 0)
		keys = nextChunk(keys, src.Size(), target)
		if err := send(src); err != nil {
			return err
		}
	}
}

// nextPiece locates up to maxKeys keys for the next message of a stream. It expects to find the given number.
func (s *Service) nextPiece(rd *read, st *mvcc.Stream, slots slotUser, expected, maxKeys int) (mvcc.Chunk, error) {
	ctx := rd.call.Context
	release, err := s.takeWalkSlot(ctx, slots, mvcc.RangeOptions{}, expected)
	defer release()
	if err != nil {
		return mvcc.Chunk{}, err
	}
	v, err := s.cfg.Store.ViewFor(rd.who)
	if err != nil {
		return mvcc.Chunk{}, err
	}
	start := s.cfg.Clock.Now()
	c, err := st.Next(ctx, v, maxKeys)
	s.pieceServed(start, err)
	if err != nil {
		return mvcc.Chunk{}, s.readError(err)
	}
	if c.Last && c.More {
		s.pieceServed(start, nil) // etcd counts another range for the keys after the limit
	}
	return c, nil
}

// pieceServed counts a message of a stream as a range, but not as a request, as in etcd.
func (s *Service) pieceServed(start time.Time, err error) {
	s.cfg.Metrics.Operation(0, 0, 0, 1, 0)
	s.cfg.Metrics.RangeServed(s.cfg.Clock.Now().Sub(start), err == nil)
}

// nextChunk returns how many keys to read next so that the message size is close to the target, assuming that the
// keys resemble the previous keys. In case they do not, the count at most doubles.
func nextChunk(keys, size, target int) int {
	like := int64(keys) * int64(target) / int64(max(size, 1))
	return int(min(max(like, 1), int64(keys)*2, maxChunkKeys))
}

// asksForOrder reports whether a streamed range is sorted by something other than the key. A
// request with a sort order would already have been rejected, so the order is ascending.
func asksForOrder(r *wire.RangeRequest) bool {
	return r.SortTarget != mvcc.TargetKey && !r.CountOnly
}

// streamSorted sends a sorted range in a single message, like Range, because the first key in order may be the
// last one read. etcd sorts each batch of ten keys separately, which gives the wrong order for longer ranges.
func (s *Service) streamSorted(rd *read, send func(caller.RangeSource) error) error {
	start := s.cfg.Clock.Now()
	l, v, err := s.list(rd)
	s.pieceServed(start, err)
	if err != nil {
		return err
	}
	if l.More {
		s.pieceServed(start, nil) // etcd counts another range for the keys after the limit
	}
	h := s.cfg.Header(l.Revision)
	resp, err := s.sourceOf(wire.NewRangeStreamReader(&h, l, l.More, l.Count), l.Count, v)
	if err != nil {
		return err
	}
	return send(resp.Source)
}
