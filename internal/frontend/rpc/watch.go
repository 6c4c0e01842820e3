package rpc

import (
	"context"
	"errors"
	"hash/maphash"
	"runtime"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/errs"
	"keelson/internal/base/lockorder"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
	"keelson/internal/telemetry/traffic"
)

// This file implements etcdserverpb.Watch. No stream has its own goroutine:
//
//	requests   the connection's reader decodes them and passes them to the watch hub, which
//	           queues the responses of the stream. Some have to wait (watch_backlog.go)
//	responses  a pump (watch_pump.go) serves a group of connections, and sends the queued
//	           responses of all their streams
//
// When the client half-closes the stream, its watchers stay. An error of one watcher is sent as a
// response and does not end the stream.

// maxPumps limits the number of pumps. One pump can send a few million events per second.
const maxPumps = 8

type watchService struct {
	watch    Watch
	gate     *gate
	observer MethodObserver
	seed     maphash.Seed
	pumps    []*watchPump
}

func newWatchService(g *gate, w Watch) *watchService {
	s := &watchService{watch: w, gate: g, seed: maphash.MakeSeed(),
		observer: g.observer.Method("etcdserverpb.Watch", "Watch", BidiStream)}
	for range min(maxPumps, max(1, runtime.GOMAXPROCS(0)/2)) {
		s.pumps = append(s.pumps, &watchPump{info: g.info, observer: g.observer, method: s.observer})
	}
	return s
}

// watchCall is one Watch stream.
type watchCall struct {
	// The fields that the pump needs for each response come first: they share a cache line.
	call    duplex
	account *traffic.Conn
	// Owned by the pump.
	sent       int64 // bytes passed to the transport
	checked    int64 // value of the sent field when the send queue was last found to be short
	drainFirst bool  // the next response is taken only once the send queue is empty

	waiting atomic.Bool // whether the backlog is nonempty; written with mu held

	service *watchService
	pump    *watchPump
	stream  *watch.Stream
	memory  *memory.Account
	trace   Trace
	started time.Time
	// ended is the status with which the member ended the stream. Only the first status is kept.
	ended atomic.Pointer[status.Status]

	mu lockorder.Mutex[lockorder.WatchStream]
	// Guarded by mu.
	asking     bool // createAsync is running, and further requests must wait for it
	backlog    watchBacklog
	unregister func() // from Health.Register; nil if the client does not require a leader
	over       bool
	watchers   int // number of watchers that the client knows about
	limited    limitedWatchers
}

// open starts a stream.
func (s *watchService) open(call duplex) (grpcserver.StreamHandler, error) {
	trace := s.gate.trace(call.Context, call.Method())
	wantsLeader, err := s.gate.admit(call, BidiStream, nil, false)
	if err != nil {
		err = toStatus(err).Err()
		trace.End(err)
		return nil, err
	}
	f := &watchCall{
		service: s,
		call:    call,
		memory:  call.Memory(),
		trace:   trace,
		started: s.observer.Started(),
		account: s.gate.account(call.Account(), call),
	}
	f.pump = s.pumps[maphash.Comparable(s.seed, call.Peer())%uint64(len(s.pumps))]
	f.stream = s.watch.NewServedStream(f.pump.enter(), f, f.memory)
	if wantsLeader {
		unregister := s.gate.health.Register(func() { f.end(errs.ErrNoLeader) })
		f.mu.Lock()
		f.unregister = unregister
		over := f.over
		f.mu.Unlock()
		if over {
			unregister()
		}
	}
	return f, nil
}

// Message handles a request from the client. It does not retain b.
func (f *watchCall) Message(b []byte) {
	f.service.gate.observer.BytesReceived(len(b))
	var req wire.WatchRequest
	if err := req.UnmarshalWire(b); err != nil {
		f.service.gate.observer.StreamFailed("receive", "watch")
		f.end(status.Error(codes.Internal, "grpc: failed to unmarshal the received message: "+err.Error()))
		return
	}
	f.service.observer.Received()
	var r watchRequest
	switch {
	case req.Create != nil:
		f.trace.Request(req.Create)
		f.account.CountWatch(req.Create.Range().IsSingle())
		create := createRequest(req.Create)
		r.create = &create
	case req.Cancel != nil:
		r.cancel, r.id = true, req.Cancel.WatchID
	case !req.Progress:
		return
	}
	accepted := f.accept(r)
	if !accepted {
		f.call.Reset() // clientv3 opens another stream, and creates its watchers again
	}
}

// accept serves a request or keeps it for later. It returns false if it could do neither.
func (f *watchCall) accept(r watchRequest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.backlog.requests) == 0 && !f.asking && f.stream.HasSpace() {
		done := f.serveLocked(r)
		if done {
			return true
		}
	}
	return f.keepLocked(r)
}

// serveLocked passes a request to the hub. It returns false if the request has to wait for memory.
func (f *watchCall) serveLocked(r watchRequest) bool {
	switch {
	case r.create != nil:
		return f.createLocked(r.create)
	case r.cancel:
		f.stream.Cancel(r.id)
	default:
		f.stream.Progress()
	}
	return true
}

// createLocked adds a watcher if the client has permission. It returns false if the request has to wait for memory.
func (f *watchCall) createLocked(r *watch.CreateRequest) bool {
	size := r.Bytes()
	paid := f.memory.TryAddWatcher(size)
	if !paid {
		if !f.backlog.overdue || f.memory.IsClientWithinShare(size) {
			return false
		}
		f.createOrReject(f.call, *r, reasonNoMemory)
		return true
	}
	f.backlog.blockedSince, f.backlog.overdue = time.Time{}, false
	reason, ok := "", true
	if r.StartRev >= 0 {
		reason, ok = f.service.watch.RejectionNow(f.call, r.KeyRange)
	}
	if ok {
		f.createOrReject(f.call, *r, reason)
		f.memory.Add(memory.Watches, -size) // the hub has taken over the charge
		return true
	}
	f.asking = true
	f.memory.Add(memory.Watches, caller.GoroutineBytes)
	go f.createAsync(f.call.Context(), cloneCreate(r))
	return true
}

// createAsync finishes createLocked for a client whose login this member has not applied yet. It returns when the
// stream ends, at the latest.
func (f *watchCall) createAsync(ctx context.Context, r *watch.CreateRequest) {
	reason := f.service.watch.Rejection(ctx, r.KeyRange)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.createOrReject(caller.FromContext(ctx), *r, reason)
	f.memory.Add(memory.Watches, -r.Bytes()-caller.GoroutineBytes)
	f.asking = false
	f.catchUpLocked()
}

// watches counts a watcher that was created or canceled. If both flags are set, the request was rejected.
func (f *watchCall) watches(id int64, created, canceled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.limited.respond(id, created, canceled)
	if f.over || created == canceled {
		return
	}
	delta := -1
	if created {
		delta = 1
	}
	f.watchers += delta
	f.account.Watchers(delta)
}

// HalfClosed does nothing: the watchers stay.
func (f *watchCall) HalfClosed() {}

// end ends the stream with err. The caller must not hold mu.
func (f *watchCall) end(err error) {
	st := toStatus(watchEndError(context.Background(), err))
	if f.ended.CompareAndSwap(nil, st) {
		f.call.Finish(st.Err())
	}
}

// Done frees the resources of the stream.
func (f *watchCall) Done(err error) {
	f.stream.Close()
	f.pump.leave()
	f.mu.Lock()
	f.over = true
	f.dropBacklogLocked()
	f.account.Watchers(-f.watchers)
	f.limited.releaseAll()
	unregister := f.unregister
	f.mu.Unlock()
	if unregister != nil {
		unregister()
	}
	st := f.ended.Load()
	if err != nil || st == nil {
		if err == nil {
			err = context.Canceled
		}
		st = toStatus(watchEndError(context.Background(), err))
	}
	f.trace.End(st.Err())
	f.service.observer.Handled(st.Code(), f.started)
}

func createRequest(r *wire.WatchCreateRequest) watch.CreateRequest {
	out := watch.CreateRequest{
		KeyRange:       r.Range(),
		StartRev:       r.StartRevision,
		WatchID:        r.WatchID,
		ProgressNotify: r.ProgressNotify,
		PrevKV:         r.PrevKV,
		Fragment:       r.Fragment,
	}
	for _, f := range r.Filters {
		switch f {
		case wire.FilterNoPut:
			out.NoPut = true
		case wire.FilterNoDelete:
			out.NoDelete = true
		}
	}
	return out
}

// watchEndError returns the error that ends the stream. The context's cause takes precedence over err.
// If the client has canceled, the error is errs.ErrWatchCanceled.
func watchEndError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if errors.Is(err, watch.ErrClosed) {
		return errs.ErrStopped
	}
	if errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
		return errs.ErrWatchCanceled
	}
	return err
}
