package readsvc

import (
	"context"
	"io"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/memory"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// A large response is not built in memory. Its records are read from the files whenever the connection can
// take the next piece. A short response is read as a whole once the connection can take it.
//
//	reserve -> search the index, locate the records -> size -> piece -> piece -> ... -> Close
//	           [---------------------------- view pinned ------------------------------------]
//
// The checksum of a record is verified when it is copied into a piece. So damage may be found
// after the first pieces were sent: see grpcserver.Call.ReplyFrom for what the client gets.

// sourceOverhead is the charge for a source apart from the locations of its records. It covers the reader and
// the view.
const sourceOverhead = 4 << 10

// reserve waits until the client of ctx may hold a source whose listing has the given size.
func reserve(ctx context.Context, bytes int64) (*memory.Reservation, error) {
	return caller.Reserve(ctx, sourceOverhead+int(bytes))
}

// heldView is the view of a source, together with the source's memory.
type heldView struct {
	*mvcc.View
	s      *Service
	memory *memory.Reservation
	slots  slotUser
}

// hold takes over v and the reservation.
func (s *Service) hold(v *mvcc.View, r *memory.Reservation, slots slotUser) heldView {
	s.sources.Add(1)
	return heldView{v, s, r, slots}
}

func (v heldView) Release() {
	v.View.Release()
	v.memory.Close()
	v.s.sources.Add(-1)
}

// estimate returns how many keys a range has at most, and how many bytes its listing will hold.
func (s *Service) estimate(rd *read) (keys int, holds int64, err error) {
	v, err := s.cfg.Store.ViewFor(rd.who)
	if err != nil {
		return 0, 0, err
	}
	defer v.Release()
	o := state.RangeOptions(rd.rng)
	return int(v.MaxKeys(o)), v.Holds(o), nil
}

// list locates the records of a range in the published view, once the client's account allows it.
func (s *Service) list(rd *read) (*mvcc.Listing, heldView, error) {
	keys, holds, err := s.estimate(rd)
	if err != nil {
		return nil, heldView{}, err
	}
	l, v, err := s.listHolding(rd, keys, holds)
	if err != nil {
		return nil, heldView{}, err
	}
	// The estimate does not know how long the keys are. If it was too low and the rest is not available, the listing
	// is dropped, because it must not be kept during the wait.
	need := mvcc.KeysHold(state.RangeOptions(rd.rng), l.Bytes())
	if need > holds && !v.memory.TryGrow(int(need-holds)) {
		v.Release()
		return s.listHolding(rd, keys, need)
	}
	return l, v, nil
}

// listHolding is like the list method, for a result that is expected to hold the given number of bytes.
func (s *Service) listHolding(rd *read, keys int, holds int64) (*mvcc.Listing, heldView, error) {
	ctx, o := rd.call.Context, state.RangeOptions(rd.rng)
	reserved, err := reserve(ctx, holds)
	if err != nil {
		return nil, heldView{}, err
	}
	slots := rangeSlots(rd, keys)
	release, err := s.takeWalkSlot(ctx, slots, o, keys)
	defer release()
	var view *mvcc.View
	if err == nil {
		view, err = s.cfg.Store.ViewFor(rd.who)
	}
	if err != nil {
		reserved.Close()
		return nil, heldView{}, err
	}
	v := s.hold(view, reserved, slots)
	if isGet(rd.rng) {
		if err := s.cold.await(ctx, view, rd.rng.Key); err != nil {
			v.Release()
			return nil, heldView{}, err
		}
	}
	l, err := v.List(ctx, o)
	if err != nil {
		v.Release()
		return nil, heldView{}, s.readError(err)
	}
	return l, v, nil
}

// Applied returns the response of a write that has been applied, whose key-value pairs are still to be read from v.
// It takes over v. It waits for memory until ctx ends, and never rejects the request because the member is busy.
func (s *Service) Applied(
	ctx context.Context,
	from admission.Origin,
	v *mvcc.View,
	u *state.Unread,
	h wire.ResponseHeader,
) (caller.Response, error) {
	return s.unreadSource(ctx, slotUser{from: from, begun: true}, v, u, h)
}

// unreadSource returns the source of a response whose key-value pairs have not been read. It takes over v.
func (s *Service) unreadSource(
	ctx context.Context,
	slots slotUser,
	v *mvcc.View,
	u *state.Unread,
	h wire.ResponseHeader,
) (caller.Response, error) {
	key, keys := u.Extent()
	slots.key, slots.bulk = key, keys > bulkKeys
	reserved, err := reserve(ctx, u.Holds())
	if err != nil {
		v.Release()
		return caller.Response{}, err
	}
	held := s.hold(v, reserved, slots)
	queued := &queuedView{held, ctx}
	if slots.begun && keys > smallRange {
		var cancel context.CancelFunc
		queued.wait, _, cancel = lifecycle.WithStallLimit(ctx, s.cfg.Clock, appliedWait)
		defer cancel()
	}
	r, err := u.Reader(ctx, queued, h)
	if err != nil {
		held.Release()
		return caller.Response{}, s.readError(err)
	}
	return s.sourceOf(r, u.Deleted(), held)
}

// sourceOf returns a response that is read from r. It takes over v. As in etcd, a response that is too
// large for etcd's gRPC server is rejected.
func (s *Service) sourceOf(r *wire.Reader, count int64, v heldView) (caller.Response, error) {
	if r.Size() > state.MaxResponseBytes {
		v.Release()
		return caller.Response{}, state.TooLarge(r.Size())
	}
	return caller.Response{Source: &source{s: s, count: count, r: r, release: v.Release, slots: v.slots}}, nil
}

// source implements caller.RangeSource.
type source struct {
	s       *Service
	count   int64
	r       *wire.Reader
	release func()
	slots   slotUser
	yielder clock.Yielder
}

func (a *source) Size() int { return a.r.Size() }

func (a *source) Count() int64 { return a.count }

// Read copies the next bytes of the response. A storage failure is reported to the member.
func (a *source) Read(dst []byte) (n int, err error) {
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

// Close releases the view and the memory.
func (a *source) Close() { a.release() }
