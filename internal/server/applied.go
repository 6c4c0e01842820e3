package server

import (
	"bytes"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// span is a period of time.
type span struct{ from, to time.Time }

func (s span) took() time.Duration { return s.to.Sub(s.from) }

// pendingResponse is an outcome that is sent once its batch is published.
type pendingResponse struct {
	w        *waiter
	out      outcome
	from, to int // bounds in Server.encoded, if the response is stored there
}

// respondAll sends the responses of the batch.
func (s *Server) respondAll() {
	now := s.cfg.Clock.Now()
	for i := range s.responses {
		a := &s.responses[i]
		if a.to > 0 {
			a.out.resp.Bytes = s.encoded[a.from:a.to]
		}
		if a.w.to == nil {
			a.out.resp.Bytes = bytes.Clone(a.out.resp.Bytes) // the next batch reuses the buffer
			a.w.done <- a.out
		} else {
			s.finish(&s.batch, a.w, a.out, now)
			s.waiters.reuse(a.w)
		}
		*a = pendingResponse{}
	}
	s.batch.Flush()
	s.responses = s.responses[:0]
	s.encoded = s.encoded[:0]
	if cap(s.encoded) > keepEncoded {
		s.encoded = nil
	}
}

// respondFailed returns errors for the applied requests of a batch that failed. The member is about to stop,
// and what it applied may not be durable locally.
func (s *Server) respondFailed() {
	for i := range s.responses {
		a := &s.responses[i]
		a.out.resp.Release()
		*a = pendingResponse{w: a.w, out: outcome{err: errs.ErrStopped}}
	}
	s.respondAll()
}

// keepEncoded is the capacity of the largest response buffer that is kept between batches.
const keepEncoded = 1 << 20

// prepare encodes the response to an entry if the entry has a waiter on this member. It must run before
// Publish, which may invalidate the bytes of the result. It returns the size of the response, or 0 if the size
// is unknown.
func (s *Server) prepare(res *state.Result, at span) (size int) {
	full := s.Space.Outgrown(res)
	if res.ID == 0 {
		return 0
	}
	if res.Unread != nil && res.Err == nil && !full {
		s.ticketApplied(s.waiters.markApplied(res.ID), at)
		s.deferred = append(s.deferred, deferredResponse{res.ID, at, s.header(res.Revision), res.Unread})
		return 0
	}
	w := s.waiters.take(res.ID)
	if w == nil {
		return 0
	}
	s.ticketApplied(w, at)
	out := outcome{err: res.Err, at: at}
	from := len(s.encoded)
	if out.err == nil {
		if s.encodeSmall(res) {
			size = len(s.encoded) - from
		} else {
			out.resp.Frame = s.encode(res)
			if out.resp.Frame == nil {
				kept := *res
				out.res = &kept
			} else {
				size = out.resp.Size()
			}
		}
	}
	// As in etcd, a request that was admitted just before the quota ran out takes effect, and
	// its response is NOSPACE.
	if full {
		out.resp.Release()
		out = outcome{err: errs.ErrNoSpace, at: at}
		s.encoded = s.encoded[:from]
	}
	a := pendingResponse{w: w, out: out}
	if to := len(s.encoded); to > from {
		a.from, a.to = from, to
	}
	s.responses = append(s.responses, a)
	return size
}

// encodeSmall appends the response of a hot-path request to the batch's shared buffer. It returns false if the
// response is not small.
func (s *Server) encodeSmall(res *state.Result) bool {
	h := s.header(res.Revision)
	switch {
	case res.Kind == wire.KindPut && len(res.PrevKVs) == 0:
		s.encoded = wire.AppendPutResponse(s.encoded, h, nil)
	case res.Kind == wire.KindPut && len(res.PrevKVs[0]) <= caller.SmallResponse:
		s.encoded = wire.AppendPutResponse(s.encoded, h, res.PrevKVs[0])
	case res.Kind == wire.KindDeleteRange && len(res.PrevKVs) == 0:
		s.encoded = wire.AppendDeleteRangeResponse(s.encoded, h, res.Deleted, nil)
	case res.Kind == wire.KindTxn && len(res.Responses) <= caller.SmallResponse:
		s.encoded = wire.AppendTxnResponse(s.encoded, h, res.Succeeded, res.Responses)
	case res.Kind == wire.KindLeaseGrant: // same field numbers as a keepalive response
		s.encoded = wire.AppendLeaseKeepAliveResponse(s.encoded, h, res.Granted.ID, res.Granted.TTL)
	case res.Kind == wire.KindLeaseRevoke: // only a header, like a put response
		s.encoded = wire.AppendPutResponse(s.encoded, h, nil)
	default:
		return false
	}
	return true
}

// encode returns the response of a hot-path request, or nil for other requests.
func (s *Server) encode(res *state.Result) *wire.Frame {
	h := s.header(res.Revision)
	switch res.Kind {
	case wire.KindPut:
		var prev []byte
		if len(res.PrevKVs) > 0 {
			prev = res.PrevKVs[0]
		}
		return wire.NewPutResponse(h, prev)
	case wire.KindDeleteRange:
		return wire.NewDeleteRangeResponse(h, res.Deleted, res.PrevKVs)
	case wire.KindTxn:
		return wire.NewTxnResponse(h, res.Succeeded, res.Responses)
	case wire.KindCompaction:
		return wire.NewCompactionResponse(h)
	}
	return nil
}
