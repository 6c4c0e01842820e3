package server

import (
	"errors"

	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// Some responses are not read while their entry is applied (see state.Unread): large responses, all responses beyond
// the first few MB of a batch, and responses to clients whose memory account is under pressure. Each such response is
// read afterward on its own goroutine, from the batch's view:
//
//	apply goroutine                          goroutine
//	---------------                          ---------
//	Machine.Apply; the waiter stays
//	publish, pin the view -----------------> wait until the client's account has the memory
//	                                         add up the size; reject if too large
//	                                         read while sending, then release the view
//
// The write has taken effect and the client would not retry it, so the request timeout no longer applies. The wait
// ends early only if the client goes away or the member stops.

// deferredResponse is a response that is read after its batch is published.
type deferredResponse struct {
	id     uint64
	at     span
	header wire.ResponseHeader
	body   *state.Unread
}

// isUnderPressure reports whether the client that waits for a request has to be slowed down.
func (s *Server) isUnderPressure(id uint64) bool {
	return s.waiters.account(id).Pressure() != memory.None
}

// respondDeferred starts a goroutine for each deferred response of the batch that was just published.
func (s *Server) respondDeferred() {
	for i, u := range s.deferred {
		s.deferred[i] = deferredResponse{}
		v := s.kv.View()
		if !s.life.Go("deferred response", func() { s.readDeferred(u, v) }) {
			v.Release() // Stop responds to the request
		}
	}
	s.deferred = s.deferred[:0]
}

// readDeferred reads a deferred response and releases v.
func (s *Server) readDeferred(u deferredResponse, v *mvcc.View) {
	ctx, from, ok := s.waiters.beginRead(u.id)
	if !ok {
		v.Release()
		return
	}
	account := memory.FromContext(ctx)
	account.Add(memory.Requests, caller.GoroutineBytes)
	defer account.Add(memory.Requests, -caller.GoroutineBytes)
	out := outcome{at: u.at}
	out.resp, out.err = s.Reads.Applied(ctx, from, v, u.body, u.header)
	if errors.Is(out.err, errs.ErrRawCanceled) { // that error would mean that the write had no effect
		out.err = errs.ErrCanceled
	}
	if w := s.waiters.deliver(u.id, out); w != nil {
		s.finishAlone(w, out)
	}
}

// SourcesPinFiles reports whether responses that clients have not read yet may be keeping files on disk that the member
// no longer needs. It does not block.
func (s *Server) SourcesPinFiles() bool {
	if !s.Reads.HasSources() {
		return false
	}
	retired := s.retiredLog.Load()
	return s.revlog.Load().HasObsoleteFiles() || retired != nil && retired.HasObsoleteFiles()
}
