package proxy

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// feedKey is everything that determines what a member sends to a watcher. Only watchers with equal
// keys share a feed, so one client's options never affect another client.
type feedKey struct {
	key, end          string
	prevKV            bool
	noPuts, noDeletes bool
	needsLeader       bool
}

func (k feedKey) options(start int64) []clientv3.OpOption {
	opts := []clientv3.OpOption{
		clientv3.WithRange(k.end), clientv3.WithRev(start), clientv3.WithCreatedNotify(), clientv3.WithProgressNotify(),
	}
	if k.prevKV {
		opts = append(opts, clientv3.WithPrevKV())
	}
	if k.noPuts {
		opts = append(opts, clientv3.WithFilterPut())
	}
	if k.noDeletes {
		opts = append(opts, clientv3.WithFilterDelete())
	}
	return opts
}

// watcher is one watcher of a client.
type watcher struct {
	id       int64 // unique on its stream
	key      feedKey
	stream   *watchStream
	progress bool
	fragment bool

	// Guarded by feeds.mu.
	next     int64              // first revision not yet queued; 0 means "from now on" until it is created
	feed     *feed              // nil while the watcher waits to be resumed, and after it was canceled
	header   *pb.ResponseHeader // of the last response queued; nil until the watcher is created
	canceled bool
}

// feed is one watch in the cluster.
type feed struct {
	key  feedKey
	stop context.CancelFunc
	// openedAt is the member's revision when it created the watch.
	openedAt int64
	// owner is set if the watch runs on a gRPC stream of that watcher's client, so that a failure
	// cannot be the fault of another client.
	owner *watcher

	// Guarded by feeds.mu.
	next     int64 // all further events have this revision or a higher one
	watchers map[*watcher]struct{}
}

// feeds manages the proxy's watches in the cluster. Three rules keep clients apart:
//
//   - Only a feed that follows the present is shared, and there is at most one for each key. A
//     watcher that needs earlier events has a private feed until it has caught up.
//   - A feed never waits for a client. If a client's queue is full, its watcher leaves the feed and
//     is resumed when the queue has drained.
//   - A feed's error is not passed on, because it may be due to another client's token or to another
//     watch on the same gRPC stream. Each watcher is resumed with its own token, on a gRPC stream
//     that belongs to its client. Only an error from there reaches the client.
//
// A watcher neither misses nor repeats a revision, because it only joins a feed that is not ahead
// of it and skips the events that it already has.
type feeds struct {
	ctx     context.Context // ends with the proxy
	watch   clientv3.Watcher
	metrics *metrics
	lg      *zap.Logger
	running sync.WaitGroup // one for each feed

	mu     sync.Mutex
	shared map[feedKey]*feed
}

func newFeeds(ctx context.Context, watch clientv3.Watcher, m *metrics, lg *zap.Logger) *feeds {
	return &feeds{ctx: ctx, watch: watch, metrics: m, lg: lg, shared: map[feedKey]*feed{}}
}

// streamMetadataKey names the client stream in the metadata of an isolated watch. Members ignore it,
// but clientv3 opens a separate gRPC stream for each distinct set of metadata.
const streamMetadataKey = "proxy-stream"

// errInterrupted ends a stream whose watcher cannot be resumed, typically because its token has
// expired. Clients react as they do when a member restarts: they reconnect with a fresh token.
var errInterrupted = status.Error(codes.Unavailable, "the gRPC proxy could not resume a watch in the cluster")

// add starts a new watcher whose permissions have been checked, and queues its "created" response.
// now is the header of a read made after the request arrived. After an error, w is not watching.
func (f *feeds) add(w *watcher, now *pb.ResponseHeader) error {
	f.mu.Lock()
	start := w.next
	d := f.shared[w.key]
	joins := d != nil && (start == 0 || d.next <= start)
	if joins {
		header := proto.CloneOf(now)
		header.Revision = max(now.GetRevision(), d.next-1)
		w.announceLocked(header)
		f.attachLocked(w, d)
	}
	f.mu.Unlock()
	if joins {
		return nil
	}
	if f.open(w, start, false) == nil {
		return nil
	}
	return f.open(w, start, true)
}

// resume continues a watcher that has left its feed, or ends its stream if that is not possible.
func (f *feeds) resume(w *watcher) {
	f.mu.Lock()
	start := w.next
	canceled := w.canceled
	d := f.shared[w.key]
	joins := !canceled && d != nil && d.next <= start
	if joins {
		f.attachLocked(w, d)
	}
	f.mu.Unlock()
	if joins || canceled {
		return
	}
	err := f.open(w, start, true)
	if err != nil {
		w.stream.stop(streamError(err))
	}
}

// streamError returns the error that ends a client's stream after its own watch failed with err.
func streamError(err error) error {
	// Reconnecting does not help if a response exceeds --max-recv-bytes.
	if errors.Is(err, rpctypes.ErrNoLeader) || status.Code(err) == codes.ResourceExhausted {
		return err
	}
	return errInterrupted
}

// open starts a private feed for w, with the identity of its client. If isolated is set, the watch
// uses a gRPC stream that no other client's watch is opened on. open waits until a member has
// created the watch, or until the client leaves.
func (f *feeds) open(w *watcher, start int64, isolated bool) error {
	ctx, cancel := context.WithCancel(w.stream.id.outgoing(f.ctx))
	d := &feed{key: w.key, stop: cancel, watchers: map[*watcher]struct{}{}}
	if isolated {
		d.owner = w
		ctx = metadata.AppendToOutgoingContext(ctx, streamMetadataKey, strconv.FormatUint(w.stream.number, 10))
	}
	f.lg.Debug("watch", zap.String("key", w.key.key))
	keepOpen := context.AfterFunc(w.stream.ctx, cancel)
	responses := f.watch.Watch(ctx, w.key.key, w.key.options(start)...)
	first := <-responses
	keepOpen()
	if !first.Created || first.Err() != nil {
		cancel()
		return cmp.Or(first.Err(), errInterrupted)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if w.header == nil {
		w.announceLocked(first.Header)
	}
	d.openedAt = first.Header.GetRevision()
	d.next = w.next
	f.attachLocked(w, d)
	f.shareLocked(d, d.openedAt)
	f.running.Go(func() { f.run(d, responses) })
	return nil
}

// announceLocked queues the "created" response.
func (w *watcher) announceLocked(header *pb.ResponseHeader) {
	if w.next == 0 {
		w.next = header.GetRevision() + 1
	}
	w.header = header
	w.stream.queue.push(&pb.WatchResponse{Header: header, WatchId: w.id, Created: true})
}

// run delivers the responses of a feed until its watch ends.
func (f *feeds) run(d *feed, responses clientv3.WatchChan) {
	for {
		r, open := <-responses
		ended := !open || r.Err() != nil
		f.mu.Lock()
		if ended {
			f.failLocked(d, &r)
		} else {
			f.deliverLocked(d, &r)
		}
		f.mu.Unlock()
		if ended {
			return
		}
	}
}

// deliverLocked passes events or a progress notification to the watchers of a feed.
func (f *feeds) deliverLocked(d *feed, r *clientv3.WatchResponse) {
	// The header of a response with events says nothing about the events that are still to come.
	next := r.Header.GetRevision() + 1
	if len(r.Events) > 0 {
		next = r.Events[len(r.Events)-1].Kv.ModRevision + 1
	}
	d.next = max(d.next, next)
	if len(d.watchers) > 1 {
		f.metrics.Events.Add(float64(len(d.watchers) - 1))
	}
	for w := range d.watchers {
		if !w.deliverLocked(r, next) {
			f.detachLocked(w)
			w.stream.queue.resumeLater(w)
		}
	}
	f.shareLocked(d, r.Header.GetRevision())
}

// deliverLocked queues the part of r that is new to the watcher. next is the first revision that r
// does not cover. It returns false, and changes nothing, if the client's queue is full.
func (w *watcher) deliverLocked(r *clientv3.WatchResponse, next int64) bool {
	events := r.Events
	for len(events) > 0 && events[0].Kv.ModRevision < w.next {
		events = events[1:]
	}
	wantsProgress := len(r.Events) == 0 && w.progress && next >= w.next
	if len(events) > 0 || wantsProgress {
		if !w.stream.queue.offer(&pb.WatchResponse{Header: r.Header, WatchId: w.id, Events: events}, w.fragment) {
			return false
		}
		w.header = r.Header
	}
	w.next = max(w.next, next)
	return true
}

// shareLocked moves the watcher of a private feed to the shared feed once it has caught up. If there
// is no shared feed, d becomes it, unless d is replaying history or waiting for a future revision.
// revision is the member's latest known revision.
func (f *feeds) shareLocked(d *feed, revision int64) {
	shared := f.shared[d.key]
	switch {
	case len(d.watchers) == 0 || shared == d:
	case shared == nil:
		if d.openedAt < d.next && d.next <= revision+1 {
			f.shared[d.key] = d
		}
	case shared.next <= d.next:
		for w := range d.watchers {
			f.detachLocked(w)
			f.attachLocked(w, shared)
		}
	}
}

// failLocked handles the end of a feed's watch. r is its last response, or the zero value if there
// was none.
func (f *feeds) failLocked(d *feed, r *clientv3.WatchResponse) {
	err := r.Err()
	for w := range d.watchers {
		f.detachLocked(w)
		switch {
		case f.ctx.Err() != nil:
			w.stream.stop(errClosing())
		case w.next < r.CompactRevision:
			w.canceled = true
			w.stream.queue.push(&pb.WatchResponse{
				Header: r.Header, WatchId: w.id, Canceled: true, CompactRevision: r.CompactRevision,
			})
		case w == d.owner, errors.Is(err, rpctypes.ErrNoLeader): // needsLeader is part of the key
			w.stream.stop(streamError(err))
		default:
			w.stream.queue.resumeLater(w)
		}
	}
}

// remove stops a watcher for good. It returns the header of the watcher's last response, or nil if
// the client has already been told that the watcher is canceled.
func (f *feeds) remove(w *watcher) *pb.ResponseHeader {
	f.mu.Lock()
	defer f.mu.Unlock()
	if w.canceled {
		return nil
	}
	w.canceled = true
	if w.feed != nil {
		f.detachLocked(w)
	}
	return w.header
}

// attachLocked adds a watcher to a feed. The gauge counts watchers without a watch of their own.
func (f *feeds) attachLocked(w *watcher, d *feed) {
	d.watchers[w] = struct{}{}
	w.feed = d
	if len(d.watchers) > 1 {
		f.metrics.Watchers.Inc()
	}
}

// detachLocked removes a watcher from its feed. The feed ends with its last watcher.
func (f *feeds) detachLocked(w *watcher) {
	d := w.feed
	w.feed = nil
	delete(d.watchers, w)
	if len(d.watchers) > 0 {
		f.metrics.Watchers.Dec()
		return
	}
	d.stop()
	if f.shared[d.key] == d {
		delete(f.shared, d.key)
	}
}
