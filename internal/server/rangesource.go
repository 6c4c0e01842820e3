package server

import (
	"context"
	"io"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// A large response is not built in memory. Its records are read from the files whenever the connection can
// take the next piece. A short response is read as a whole once the connection can take it.
//
//	search the index, locate the records -> size -> piece -> piece -> ... -> Close
//	[---------------------------- view pinned ------------------------------------]
//
// The checksum of a record is verified when it is copied into a piece. So damage may be found
// after the first pieces were sent: see grpcserver.Call.ReplyFrom for what the client gets.

// sourceBytes is a size threshold. A response of at least this size is never built on a goroutine that other
// requests are waiting for.
const sourceBytes = 128 << 10

// made returns the outcome in the form that the services expect.
func (o *outcome) made() (*wire.Frame, RangeSource, error) {
	if o.src == nil { // an interface that holds a nil pointer is not nil
		return o.frame, nil, o.err
	}
	return nil, o.src, nil
}

// size returns the length of the response in bytes.
func (o *outcome) size() int {
	switch {
	case o.src != nil:
		return o.src.Size()
	case o.frame != nil:
		return len(o.frame.Bytes())
	}
	return len(o.msg)
}

// rangeAgreed returns the source of a range, read from a view that is recent enough for the request.
func (s *Server) rangeAgreed(
	ctx context.Context,
	r *wire.RangeRequest,
	start time.Time,
) (*rangeSource, readSteps, error) {
	how := readSteps{agreed: start}
	if !r.Serializable {
		if err := s.Linearize(ctx); err != nil {
			return nil, how, err
		}
		how.agreed = s.cfg.Clock.Now()
	}
	who, err := s.callers.Of(ctx)
	if err != nil {
		return nil, how, err
	}
	return s.rangeFor(ctx, originOf(ctx, who), who, r, how)
}

// rangeFor returns the source of a range for a user. The user's permissions are checked both before and after the
// view is taken.
func (s *Server) rangeFor(
	ctx context.Context,
	from admission.Origin,
	who auth.Caller,
	r *wire.RangeRequest,
	how readSteps,
) (*rangeSource, readSteps, error) {
	if err := who.CheckRead(r.Range()); err != nil {
		return nil, how, err
	}
	src, how, err := s.rangeOnView(ctx, from, r, how)
	if err != nil {
		return nil, how, err
	}
	if err := who.CheckStill(s.cfg.Machine.Auth); err != nil {
		src.Close()
		return nil, how, err
	}
	return src, how, nil
}

// rangeOnView returns the source of a range at the published view.
func (s *Server) rangeOnView(
	ctx context.Context,
	from admission.Origin,
	r *wire.RangeRequest,
	how readSteps,
) (*rangeSource, readSteps, error) {
	l, v, err := s.list(ctx, from, r)
	how.asked = true
	if err != nil {
		return nil, how, err
	}
	how.read, how.count, how.revision, how.keys = s.cfg.Clock.Now(), l.Count, v.Revision(), l.Len()
	src, err := s.sourceOf(wire.NewRangeReader(s.header(v.Revision()), l, l.More, l.Count), l.Count, v)
	return src, how, err
}

// heldView is a view together with the response's charge against its client's memory budget.
type heldView struct {
	*mvcc.View
	giveBack func()
	reader   reader
}

func (v heldView) Release() {
	v.View.Release()
	v.giveBack()
}

// list locates the records of a range in the published view, once the client's memory budget allows it.
func (s *Server) list(
	ctx context.Context,
	from admission.Origin,
	r *wire.RangeRequest,
) (l *mvcc.Listing, v heldView, err error) {
	o := state.RangeOptions(r)
	view := s.kv.View()
	holds := view.Holds(o)
	view.Release()
	if l, v, err = s.listHolding(ctx, from, r, holds); err != nil {
		return nil, v, err
	}
	if need := mvcc.KeysHold(o, l.Bytes()); need > 4*max(holds, minHeld) { // the keys are long
		v.Release()
		return s.listHolding(ctx, from, r, need)
	}
	return l, v, nil
}

// listHolding is like the list method, for a result that is expected to hold the given number of bytes.
func (s *Server) listHolding(
	ctx context.Context,
	from admission.Origin,
	r *wire.RangeRequest,
	holds int64,
) (l *mvcc.Listing, v heldView, err error) {
	o := state.RangeOptions(r)
	var keys int
	if v.reader, keys, err = s.beginRange(from, o); err != nil {
		return nil, v, err
	}
	if v.giveBack, err = s.responseBytes.acquire(ctx, from.Addr(), holds); err != nil {
		return nil, v, err
	}
	release, err := s.takeWalkSlot(ctx, v.reader, o, keys)
	defer release()
	if err != nil {
		v.giveBack()
		return nil, v, err
	}
	v.View = s.kv.View()
	if isGet(r) {
		if err := s.cold.await(ctx, v.View, r.Key); err != nil {
			v.Release()
			return nil, v, err
		}
	}
	if l, err = v.List(ctx, o); err != nil {
		v.Release()
		return nil, v, s.readError(err)
	}
	return l, v, nil
}

// sourceOf returns the source of a response. Closing the source releases v. As in etcd, a response that is too
// large for etcd's gRPC server is rejected.
func (s *Server) sourceOf(r *wire.Reader, count int64, v heldView) (*rangeSource, error) {
	if r.Size() > state.MaxResponseBytes {
		v.Release()
		return nil, state.TooLarge(r.Size())
	}
	return &rangeSource{s: s, count: count, r: r, release: v.Release, reader: v.reader}, nil
}

// rangeSource implements RangeSource.
type rangeSource struct {
	s       *Server
	count   int64
	r       *wire.Reader
	release func()
	reader  reader
	yielder clock.Yielder
}

func (a *rangeSource) Size() int { return a.r.Size() }

func (a *rangeSource) Count() int64 { return a.count }

// Read copies the next bytes of the response. A storage failure is reported to the member.
func (a *rangeSource) Read(dst []byte) (n int, err error) {
	// A page may have been evicted since its record was checked. If the device then fails to read it, that is a
	// storage failure.
	err = vfs.ReadMapped(func() (err error) {
		n, err = a.r.Read(dst)
		return err
	})
	if err != nil && err != io.EOF { //nolint:errorlint // readers return it as it is
		err = a.s.readError(err)
	}
	return n, err
}

// Close releases the view.
func (a *rangeSource) Close() { a.release() }

var _ io.Reader = (*rangeSource)(nil)
