package rpc

import (
	"bytes"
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
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
	"keelson/internal/telemetry/traffic"
)

// This file implements etcdserverpb.Watch. No stream has its own goroutine:
//
//	requests   the connection's reader decodes them and passes them to the watch hub, which
//	           queues the responses of the stream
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
	call    *grpcserver.Stream
	account *traffic.Conn
	// Owned by the pump.
	sent       int64 // bytes passed to the transport
	checked    int64 // value of the sent field when the send queue was last found to be short
	drainFirst bool  // the next response is taken only once the send queue is empty

	waiting atomic.Bool // whether the backlog is nonempty; written with mu held

	service   *watchService
	pump      *watchPump
	stream    *watch.Stream
	trace     Trace
	started   time.Time
	announces bool // see caller.MetaAnnounceSizes
	// ended is the status with which the member ended the stream. Only the first status is kept.
	ended atomic.Pointer[status.Status]

	sentAtCheck     atomic.Int64 // value of the sent field when the pump last looked at the send queue
	readWhenStalled int64        // what the client had read at the last call of Stalled

	mu lockorder.Mutex[lockorder.WatchStream]
	// Guarded by mu.
	asking       bool     // createAsync is running, and further requests must wait for it
	backlog      [][]byte // requests that wait until the stream can queue their responses
	backlogBytes int
	unregister   func() // from Health.Register; nil if the client does not require a leader
	over         bool
	watchers     int // number of watchers that the client knows about
	limited      limitedWatchers
}

// backlogBytes is the limit for requests that wait because the client does not read the responses.
// A stream that exceeds it ends. Blocking the reader would delay all other calls on the connection.
// It allows a client to send as many create requests at once as a connection may have watchers.
const backlogBytes = 64 << 20

// requestBytes returns the memory that a request uses in the backlog.
func requestBytes(b []byte) int { return len(b) + 32 }

var errUnreadResponses = status.Error(
	codes.ResourceExhausted,
	"etcdserver: too many watch requests whose responses were not read",
)

// open starts a stream.
func (s *watchService) open(call *grpcserver.Stream) (grpcserver.StreamHandler, error) {
	trace := s.gate.trace(call.Context, call.Method())
	wantsLeader, err := s.gate.admit(call, BidiStream, false)
	if err != nil {
		err = toStatus(err).Err()
		trace.End(err)
		return nil, err
	}
	f := &watchCall{
		service: s,
		call:    call,
		trace:   trace,
		started: s.observer.Started(),
		account: s.gate.account(call.Account(), call),
	}
	_, f.announces = call.Metadata(caller.MetaAnnounceSizes)
	f.pump = s.pumps[maphash.Comparable(s.seed, call.Peer())%uint64(len(s.pumps))]
	f.stream = s.watch.NewServedStream(f.pump.enter(), f, call.Peer())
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
	f.mu.Lock()
	var err error
	switch {
	case f.stream.IsOverLimit():
		err = errUnreadResponses
	case len(f.backlog) == 0 && !f.asking && f.stream.HasSpace():
		err = f.request(b)
	case f.backlogBytes+len(b) > backlogBytes:
		err = errUnreadResponses
	default:
		f.waiting.Store(true)
		f.backlog = append(f.backlog, append([]byte(nil), b...))
		f.backlogBytes += requestBytes(b)
		f.stream.ChargeRequests(requestBytes(b))
	}
	f.mu.Unlock()
	if err != nil {
		f.end(err)
	}
}

// request passes a request to the hub. The caller must hold mu.
func (f *watchCall) request(b []byte) error {
	var req wire.WatchRequest
	if err := req.UnmarshalWire(b); err != nil {
		f.service.gate.observer.StreamFailed("receive", "watch")
		return status.Error(codes.Internal, "grpc: failed to unmarshal the received message: "+err.Error())
	}
	f.service.observer.Received()
	switch {
	case req.Create != nil:
		f.trace.Request(req.Create)
		f.account.CountWatch(req.Create.Range().IsSingle())
		f.create(createRequest(req.Create))
	case req.Cancel != nil:
		f.stream.Cancel(req.Cancel.WatchID)
	case req.Progress:
		f.stream.Progress()
	}
	return nil
}

// create adds a watcher if the client has permission. The caller must hold mu.
func (f *watchCall) create(r watch.CreateRequest) {
	reason, ok := "", true
	if r.StartRev >= 0 {
		reason, ok = f.service.watch.RejectionNow(f.call, r.KeyRange)
	}
	if ok {
		f.createOrReject(f.call, r, reason)
		return
	}
	r.Key, r.End = bytes.Clone(r.Key), bytes.Clone(r.End)
	f.asking = true
	go f.createAsync(f.call.Context(), r)
}

// createAsync is like create, for a client whose login this member has not applied yet. It returns when the
// stream ends, at the latest.
func (f *watchCall) createAsync(ctx context.Context, r watch.CreateRequest) {
	reason := f.service.watch.Rejection(ctx, r.KeyRange)
	f.mu.Lock()
	f.createOrReject(caller.FromContext(ctx), r, reason)
	f.asking = false
	f.mu.Unlock()
	if err := f.catchUpRequests(); err != nil {
		f.end(err)
	}
}

// catchUpRequests processes waiting requests for as long as the stream can queue their responses. The
// pump calls it after taking responses from the stream.
func (f *watchCall) catchUpRequests() error {
	if !f.waiting.Load() {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.backlog) > 0 && !f.asking && f.stream.HasSpace() {
		b := f.backlog[0]
		f.backlog[0] = nil
		f.backlog = f.backlog[1:]
		f.backlogBytes -= requestBytes(b)
		f.stream.ChargeRequests(-requestBytes(b))
		if err := f.request(b); err != nil {
			return err
		}
	}
	if len(f.backlog) == 0 {
		f.backlog = nil
		f.waiting.Store(false)
	}
	return nil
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

// minReadProgress is how much a client must read between two calls of Stalled to keep its stream.
const minReadProgress = 1 << 20

// Stalled implements watch.Owner.
func (f *watchCall) Stalled() {
	before := f.readWhenStalled
	f.readWhenStalled = f.sentAtCheck.Load() - int64(f.call.Queued())
	if f.readWhenStalled-before < minReadProgress {
		f.call.Reset()
	}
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
	f.over, f.backlog = true, nil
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
