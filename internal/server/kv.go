package server

import (
	"context"
	"errors"
	"math"
	"time"

	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// readRetry is how often a read-index request is repeated while it gets no response.
const readRetry = 500 * time.Millisecond

// Range reads a range. The response is a source that reads the values while they are sent. The caller must
// close it.
func (s *Server) Range(ctx context.Context, r *wire.RangeRequest) (*wire.Frame, RangeSource, error) {
	start := s.cfg.Clock.Now()
	src, how, err := s.rangeAgreed(ctx, r, start)
	out := outcome{src: src, err: err}
	s.rangeDone(r, start, how, out.size(), err)
	return out.made()
}

// rangeDone reports a range to the metrics and, if it was slow, to the log. The size argument is the response size.
func (s *Server) rangeDone(r *wire.RangeRequest, start time.Time, how readSteps, size int, err error) {
	end := s.cfg.Clock.Now()
	took := end.Sub(start)
	s.cfg.Metrics.Request("Range", took, err == nil)
	if how.asked {
		s.cfg.Metrics.Operation(0, 0, 0, 1, 0)
		s.cfg.Metrics.RangeServed(end.Sub(how.agreed), err == nil)
	}
	if s.slow.IsSlow(took) {
		at := slowlog.Steps{Arrived: start, Agreed: how.agreed, Executed: how.read, Ended: end}
		s.slow.Range(r, at, slowlog.RangeResult{Keys: how.keys, Count: how.count, Revision: how.revision, Size: size}, err)
	}
}

// readSteps records the timing and the result size of a read.
type readSteps struct {
	agreed, read    time.Time // when each step ended; zero if the step was not reached
	asked           bool      // the range was executed, so the metrics count it
	count, revision int64
	keys            int
}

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
func (s *Server) RangeStream(ctx context.Context, r *wire.RangeRequest, send func(RangeSource) error) error {
	if !r.Serializable {
		if err := s.Linearize(ctx); err != nil {
			return err
		}
	}
	who, err := s.callers.Of(ctx)
	if err == nil {
		err = who.CheckRead(r.Range())
	}
	if err == nil {
		err = s.Limits.ChargeRange(caller.FromContext(ctx), r)
	}
	if err == nil {
		err = s.stream(ctx, originOf(ctx, who), r, send)
	}
	if err == nil { // if this check fails, the messages have already been sent
		err = who.CheckStill(s.cfg.Machine.Auth)
	}
	return err
}

func (s *Server) stream(
	ctx context.Context,
	from admission.Origin,
	r *wire.RangeRequest,
	send func(RangeSource) error,
) error {
	if asksForOrder(r) {
		return s.streamSorted(ctx, from, r, send)
	}
	rd, all, err := s.beginRange(from, state.RangeOptions(r))
	if err != nil {
		return err
	}
	giveBack, err := s.responseBytes.acquire(
		ctx,
		from.Addr(),
		max(8*int64(min(all, maxChunkKeys)), mvcc.KeysHold(state.RangeOptions(r), math.MaxInt)),
	)
	if err != nil {
		return err
	}
	defer giveBack()
	st := s.kv.Stream(state.RangeOptions(r))
	defer st.Close()
	var head *wire.ResponseHeader
	target := min(s.cfg.MaxRequestBytes, maxStreamTarget)
	for keys := firstChunkKeys; ; {
		release, err := s.takeWalkSlot(ctx, rd, mvcc.RangeOptions{}, min(keys, all))
		if err != nil {
			release()
			return err
		}
		start := s.cfg.Clock.Now()
		c, err := st.Next(ctx, keys)
		release()
		rd.begun = true
		s.pieceServed(start, err)
		if err != nil {
			return s.readError(err)
		}
		if head == nil {
			h := s.header(c.Revision) // the revision at the start of the stream
			head = &h
		}
		if c.Last {
			if c.More {
				s.pieceServed(start, nil) // etcd counts another range for the keys after the limit
			}
			return send(
				&rangeSource{
					s:       s,
					count:   c.Count,
					r:       wire.NewRangeStreamReader(head, c.Listing, c.More, c.Count),
					release: st.Close,
					reader:  rd,
				},
			)
		}
		m := wire.NewRangeStreamReader(nil, c.Listing, false, 0)
		keys = nextChunk(keys, m.Size(), target)
		if err := send(&rangeSource{s: s, count: c.Count, r: m, release: st.Close, reader: rd}); err != nil {
			return err
		}
	}
}

// pieceServed counts a message of a stream as a range, but not as a request, as in etcd.
func (s *Server) pieceServed(start time.Time, err error) {
	s.cfg.Metrics.Operation(0, 0, 0, 1, 0)
	s.cfg.Metrics.RangeServed(s.cfg.Clock.Now().Sub(start), err == nil)
}

// nextChunk returns how many keys to read next so that the message size is close to the target, assuming that the
// keys resemble the previous keys. In case they do not, the count at most doubles.
func nextChunk(keys, size, target int) int {
	like := int64(keys) * int64(target) / int64(max(size, 1))
	return int(min(max(like, 1), int64(keys)*2, maxChunkKeys))
}

// readError converts the error of a read. Rejections are returned unchanged. Storage errors are also reported
// to the member, because they must never look like an empty response.
func (s *Server) readError(err error) error {
	if _, ok := errors.AsType[*admission.Rejection](err); ok {
		return err // with its reason
	}
	return s.fault.check(err)
}
