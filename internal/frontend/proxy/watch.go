package proxy

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// watchService implements etcdserverpb.Watch. A watcher belongs to a client's stream and to a feed,
// which is a watch in the cluster that watchers of the same range share (watchfeed.go). A watcher that
// is behind its feed catches up with a replay, which is a watch of its own.
//
//	client --stream--> watcher --+
//	client --stream--> watcher --+--> feed --> one watch in the cluster
//	                             |
//	       queue per stream <----+
//
// Because a feed may run on another client's token, a read with the client's own token checks its
// permissions before each watcher is created.
type watchService struct {
	pb.UnsafeWatchServer
	kv      clientv3.KV // must ask the cluster every time
	feeds   *feeds
	clock   clock.Clock
	lg      *zap.Logger
	streams atomic.Uint64 // how many have been opened
}

// watchStream is one client's stream.
type watchStream struct {
	*watchService
	number  uint64
	address string // remote address of the client's connection
	ctx     context.Context
	stop    context.CancelCauseFunc // ends the stream with an error
	id      identity
	queue   *streamQueue

	// These fields are used only by the serve method.
	watchers map[int64]*watcher
	nextID   int64
}

// Watch serves one client stream. It sends the responses; two more goroutines, which end with the
// stream, receive the requests and handle them.
func (s *watchService) Watch(client pb.Watch_WatchServer) error {
	ctx, cancel := context.WithCancelCause(client.Context())
	defer cancel(nil)
	stream := &watchStream{
		watchService: s, number: s.streams.Add(1), ctx: ctx, stop: cancel, id: identify(ctx),
		address: clientAddress(ctx), queue: newStreamQueue(memory.FromContext(ctx)), watchers: map[int64]*watcher{},
	}
	defer stream.queue.close()
	requests := make(chan *pb.WatchRequest)
	go func() {
		err := receiveAll(ctx, client.Recv, requests)
		if err != nil { // a client that only closes its side keeps its watchers
			cancel(err)
		}
	}()
	go stream.serve(requests)
	for {
		r, err := stream.queue.next(ctx)
		if err != nil {
			return toStatus(err)
		}
		err = sendWatchResponse(client, r)
		stream.queue.sent(r)
		if err != nil {
			return err
		}
	}
}

// receiveAll passes a client's requests to a channel. It returns nil if the client closes its side.
func receiveAll[T any](ctx context.Context, receive func() (T, error), requests chan<- T) error {
	for {
		r, err := receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case requests <- r:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// fragmentBytes limits the events in one fragment. It is the default of --max-request-bytes.
const fragmentBytes = 3 << 19

// pieceBytes is the size from which a response is split between two revisions, so that a client can
// process a long history while it arrives.
const pieceBytes = 128 << 10

// sendWatchResponse sends a response, in pieces if it is large. A revision is split only if the
// watcher asked for fragments.
func sendWatchResponse(client pb.Watch_WatchServer, q queuedResponse) error {
	if q.notice != nil {
		return client.Send(q.notice)
	}
	b := q.batch
	send := func(first, end int, fragment bool) error {
		head, err := encode(&pb.WatchResponse{Header: b.header, WatchId: q.watchID, Fragment: fragment})
		if err != nil {
			return err
		}
		return client.SendMsg(&bytesMessage{head: head.b, b: b.slice(first, end)})
	}
	first := int(q.first)
	for i := first + 1; i < len(b.events); i++ {
		continues := b.events[i].revision == b.events[i-1].revision
		limit := pieceBytes
		if continues {
			limit = fragmentBytes
		}
		if len(b.slice(first, i+1)) > limit && (q.mayFragment || !continues) {
			if err := send(first, i, continues); err != nil {
				return err
			}
			first = i
		}
	}
	return send(first, len(b.events), false)
}

// serve handles requests and resumes paused watchers until the stream ends. It does neither while
// the client is not reading responses.
func (s *watchStream) serve(requests <-chan *pb.WatchRequest) {
	for s.ctx.Err() == nil {
		accepted := requests
		if s.queue.full() {
			accepted = nil
		}
		select {
		case r := <-accepted:
			s.handle(r)
		case <-s.queue.changed:
			w := s.queue.takePaused()
			if w != nil {
				s.resume(w)
			}
		case <-s.ctx.Done():
		}
	}
	for _, w := range s.watchers {
		s.feeds.remove(w)
		s.queue.account.Add(memory.Watches, -w.key.watcherBytes())
	}
}

// memoryInterval is how often a new watcher checks for memory while it waits.
const memoryInterval = 100 * time.Millisecond

var errNoWatchMemory = status.Error(codes.ResourceExhausted,
	"the gRPC proxy has no memory for another watcher; cancel some watchers, or raise its --memory-limit")

// reserve waits until it can charge n bytes, and reports whether it did.
func (s *watchStream) reserve(n int) bool {
	account := s.queue.account
	paid := account.TryAddWatcher(n)
	if paid {
		return true
	}
	account.CountWaiting(1)
	defer account.CountWaiting(-1)
	for waited := time.Duration(0); !paid; waited += memoryInterval {
		if waited >= memory.WatcherPatience || !sleep(s.ctx, s.clock, memoryInterval) {
			return false
		}
		paid = account.TryAddWatcher(n)
	}
	return true
}

// resume resumes a paused watcher once there is memory for a watch of its own.
func (s *watchStream) resume(w *watcher) {
	if !s.reserve(w.key.watchBytes()) {
		s.stop(errInterrupted)
		return
	}
	defer s.queue.account.Add(memory.Watches, -w.key.watchBytes())
	s.feeds.resume(w)
}

func (s *watchStream) handle(r *pb.WatchRequest) {
	switch q := r.RequestUnion.(type) {
	case *pb.WatchRequest_CreateRequest:
		s.create(q.CreateRequest)
	case *pb.WatchRequest_CancelRequest:
		s.cancel(q.CancelRequest.GetWatchId())
	default:
		s.lg.Error("not supported request type by gRPC proxy", zap.Stringer("request", r))
	}
}

// rejection returns the response to a create request that failed.
func rejection(header *pb.ResponseHeader, reason string) *pb.WatchResponse {
	return &pb.WatchResponse{
		Header: header, WatchId: clientv3.InvalidWatchID, Created: true, Canceled: true, CancelReason: reason,
	}
}

// create handles a create request. It makes the same checks as a member, in the same order, and rejects
// requests with the same messages.
func (s *watchStream) create(r *pb.WatchCreateRequest) {
	key, end := r.GetKey(), r.GetRangeEnd()
	if len(key) == 0 {
		key = []byte{0}
	}
	if r.StartRevision < 0 {
		s.queue.push(rejection(&pb.ResponseHeader{}, rpctypes.ErrCompacted.Error()))
		return
	}
	check := &pb.RangeRequest{Key: key, RangeEnd: end, Serializable: true, CountOnly: true, Limit: 1}
	read, err := s.kv.Do(s.id.outgoing(s.ctx), rangeOp(check))
	if err != nil {
		s.reject(toStatus(err))
		return
	}
	now := read.Get().Header
	if len(end) > 0 && string(end) != "\x00" && string(end) <= string(key) {
		s.queue.push(rejection(now, "mvcc: watcher range is empty"))
		return
	}
	if r.WatchId != 0 && s.watchers[r.WatchId] != nil {
		s.queue.push(rejection(now, "mvcc: duplicate watch ID provided on the WatchStream"))
		return
	}
	w := &watcher{
		id: s.chooseID(r.WatchId), stream: s, next: r.StartRevision, progress: r.ProgressNotify, fragment: r.Fragment,
		key: feedKey{
			key: string(key), end: string(end), prevKV: r.PrevKv, needsLeader: s.id.needsLeader,
			noPuts:    slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT),
			noDeletes: slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE),
		},
	}
	// A feed or a replay charges itself. Its memory is reserved here only to make sure that it is available.
	if !s.reserve(w.key.watcherBytes() + w.key.watchBytes()) {
		s.reject(errNoWatchMemory)
		return
	}
	err = s.feeds.add(w, now)
	s.queue.account.Add(memory.Watches, -w.key.watchBytes())
	if err != nil {
		s.queue.account.Add(memory.Watches, -w.key.watcherBytes())
		s.reject(toStatus(err))
		return
	}
	s.watchers[w.id] = w
	s.lg.Debug("create watcher", zap.ByteString("key", key), zap.ByteString("end", end), zap.Int64("watcherId", w.id))
}

// reject reports the cluster's error for a create request. If the cluster is unavailable it ends the
// stream instead, because clients retry a stream but give up on a rejected watcher.
func (s *watchStream) reject(err error) {
	if status.Code(err) == codes.Unavailable {
		s.stop(err)
		return
	}
	s.queue.push(rejection(&pb.ResponseHeader{}, err.Error()))
}

// chooseID returns the requested ID, or the next free one if the client left the choice to us.
func (s *watchStream) chooseID(wanted int64) int64 {
	if wanted != 0 {
		return wanted
	}
	for s.watchers[s.nextID] != nil {
		s.nextID++
	}
	s.nextID++
	return s.nextID - 1
}

// cancel cancels a watcher. It ignores unknown IDs.
func (s *watchStream) cancel(id int64) {
	w := s.watchers[id]
	if w == nil {
		return
	}
	delete(s.watchers, id)
	s.queue.account.Add(memory.Watches, -w.key.watcherBytes())
	s.lg.Debug("cancel watcher", zap.Int64("watcherId", id))
	header := s.feeds.remove(w)
	s.queue.forget(w)
	if header != nil {
		s.queue.push(&pb.WatchResponse{Header: header, WatchId: id, Canceled: true})
	}
}
