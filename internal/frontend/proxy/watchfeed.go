package proxy

import (
	"cmp"
	"context"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
)

// feedKey is everything that determines what a member sends to a watcher. Only watchers with equal
// keys share a feed, so one client's options never affect another client.
type feedKey struct {
	key, end          string
	prevKV            bool
	noPuts, noDeletes bool
	needsLeader       bool
}

// watcherBytes returns the charge for a watcher with this key.
func (k feedKey) watcherBytes() int { return memory.Resident(4*structBytes) + len(k.key) + len(k.end) }

// watchBytes returns the charge for a feed or a replay with this key, which is mostly goroutines.
func (k feedKey) watchBytes() int { return memory.Resident(12<<10) + 3*(len(k.key)+len(k.end)) }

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

// watcher is one watcher of a client. It gets its events from its replay if it has a replay, and
// otherwise from its feed. A watcher that has neither is waiting to be resumed or has been canceled.
type watcher struct {
	id       int64 // unique on its stream
	key      feedKey
	stream   *watchStream
	progress bool
	fragment bool

	// Guarded by feeds.mu.
	next     int64 // first revision not yet queued; until the watcher is created, 0 means "from now on"
	feed     *feed
	replay   *replay
	header   *pb.ResponseHeader // header of the last queued response; nil until the watcher is created
	resuming bool               // the watcher is on its stream's list of watchers to resume
	canceled bool
}

// feed is a watch in the cluster that started at the current revision. Watchers share it.
type feed struct {
	key  feedKey
	stop context.CancelFunc

	// Guarded by feeds.mu.
	next     int64 // all further events have this revision or a higher one
	watchers map[*watcher]struct{}
	payer    *watcher // one of the watchers, whose client is charged for the feed
}

// replay is a watch in the cluster that serves one watcher until it can join a feed.
type replay struct {
	stop     context.CancelFunc
	openedAt int64 // the member's revision when it created the watch
	// noFeed is set once the watcher has failed to open a feed, typically because its token has
	// expired. It does not try again, but may still join another client's feed. Guarded by feeds.mu.
	noFeed bool
}

// feeds manages the proxy's watches in the cluster. Three rules keep clients apart:
//
//   - History never travels with the feeds. A watcher that needs earlier events gets them from a
//     replay, on a gRPC stream that belongs to its client and is read only as fast as that client
//     reads (watchreplay.go).
//   - A feed never waits for a client. If a client has no memory for an event, its watcher leaves the feed and
//     is resumed with a replay when the queue has drained.
//   - A feed's error is not passed on, because it may be due to another client's token or to another
//     watch on the same gRPC stream. Each watcher is resumed with a replay, which uses its own token.
//     Only an error from that replay reaches the client.
//
// A watcher neither misses nor repeats a revision, because it only takes events from a feed that is
// not ahead of it and skips the events that it already has.
type feeds struct {
	ctx     context.Context  // ends with the proxy, and names the account for the responses of feeds
	live    clientv3.Watcher // for feeds
	history *replayPool      // for replays
	metrics *metrics
	lg      *zap.Logger
	running sync.WaitGroup // one for each feed and each replay

	mu     sync.Mutex
	shared map[feedKey]*feed
}

func newFeeds(ctx context.Context, live clientv3.Watcher, history *replayPool, m *metrics, lg *zap.Logger) *feeds {
	return &feeds{ctx: ctx, live: live, history: history, metrics: m, lg: lg, shared: map[feedKey]*feed{}}
}

// errInterrupted ends a stream whose watcher cannot be resumed, typically because its token has
// expired. Clients react as they do when a member restarts: they reconnect with a fresh token.
var errInterrupted = status.Error(codes.Unavailable, "the gRPC proxy could not resume a watch in the cluster")

// add starts a new watcher whose permissions have been checked, and queues its "created" response.
// The now argument is the header of a read made after the request arrived. After an error, w is not watching.
func (f *feeds) add(w *watcher, now *pb.ResponseHeader) error {
	needsHistory := w.next != 0 && w.next <= now.GetRevision()
	f.mu.Lock()
	joined := f.joinLocked(w, now)
	f.mu.Unlock()
	if !joined && !needsHistory {
		joined = f.openFeed(w, now)
	}
	if joined {
		return nil
	}
	return f.openReplay(w, now)
}

// resume moves a watcher toward a feed: it starts a replay for a watcher that is behind, and a feed
// for a watcher whose replay has caught up. If a replay fails, resume ends the watcher's stream.
func (f *feeds) resume(w *watcher) {
	f.mu.Lock()
	w.resuming = false
	done := w.canceled || f.joinLocked(w, nil)
	replaying := w.replay != nil
	done = done || replaying && w.replay.noFeed
	f.mu.Unlock()
	switch {
	case done:
	case replaying:
		f.openFeed(w, nil)
	default:
		err := f.openReplay(w, nil)
		if err != nil {
			w.stream.stop(streamError(err))
		}
	}
}

// resumeLaterLocked asks the watcher's stream to call resume once its client is reading.
func (w *watcher) resumeLaterLocked() {
	if !w.resuming {
		w.resuming = true
		w.stream.queue.resumeLater(w)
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

// joinLocked makes w take its events from the feed for its key, and ends its replay. It returns
// false if there is no feed, or if the feed is ahead of w. The now header is needed only for a new watcher.
func (f *feeds) joinLocked(w *watcher, now *pb.ResponseHeader) bool {
	d := f.shared[w.key]
	if d == nil || w.next != 0 && w.next < d.next {
		return false
	}
	if w.header == nil {
		header := proto.CloneOf(now)
		header.Revision = max(now.GetRevision(), d.next-1)
		w.announceLocked(header)
	}
	f.attachLocked(w, d)
	w.stopReplayLocked()
	return true
}

// announceLocked queues the "created" response.
func (w *watcher) announceLocked(header *pb.ResponseHeader) {
	if w.next == 0 {
		w.next = header.GetRevision() + 1
	}
	w.header = header
	w.stream.queue.push(&pb.WatchResponse{Header: header, WatchId: w.id, Created: true})
}

// upstreamWatch is a watch that a member has created.
type upstreamWatch struct {
	responses clientv3.WatchChan
	createdAt int64 // the member's revision
	stop      context.CancelFunc
}

// watch opens a watch for w's key. It waits for the member's response even if w's client leaves,
// because clientv3 abandons a watch in the cluster if it is canceled while being created.
func (f *feeds) watch(ctx context.Context, cluster clientv3.Watcher, w *watcher, start int64) (upstreamWatch, error) {
	f.lg.Debug("watch", zap.String("key", w.key.key))
	ctx, cancel := context.WithCancel(ctx)
	responses := cluster.Watch(ctx, w.key.key, w.key.options(start)...)
	first := <-responses
	if !first.Created || first.Err() != nil {
		cancel()
		return upstreamWatch{}, cmp.Or(first.Err(), errInterrupted)
	}
	return upstreamWatch{responses: responses, createdAt: first.Header.GetRevision(), stop: cancel}, nil
}

// follow calls the deliver function for each response of a watch. It then calls the end function with the
// response that ended the watch, or with the zero value if there was none. It holds f.mu during both calls.
func (f *feeds) follow(u upstreamWatch, deliver func(*batch), end func(*clientv3.WatchResponse)) {
	for {
		r, open := <-u.responses
		if !open || r.Err() != nil {
			f.mu.Lock()
			end(&r)
			f.mu.Unlock()
			return
		}
		b := newBatch(&r)
		f.mu.Lock()
		deliver(b)
		f.mu.Unlock()
	}
}

// openFeed starts the feed for w's key with the identity of w's client, and reports whether w has
// joined the feed. If w is still replaying, w keeps the feed open until it has caught up with the feed.
func (f *feeds) openFeed(w *watcher, now *pb.ResponseHeader) (joined bool) {
	u, err := f.watch(w.stream.id.outgoing(f.ctx), f.live, w, 0)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		if w.replay != nil {
			w.replay.noFeed = true
		}
		return false
	}
	d := &feed{key: w.key, stop: u.stop, next: u.createdAt + 1, watchers: map[*watcher]struct{}{}}
	if f.shared[d.key] == nil { // otherwise another client was faster
		f.shared[d.key] = d
	}
	joined = !w.canceled && f.joinLocked(w, now)
	if w.replay != nil {
		f.attachLocked(w, f.shared[d.key])
	}
	if len(d.watchers) == 0 {
		f.closeLocked(d)
		return joined
	}
	deliver := func(b *batch) { f.broadcastLocked(d, b) }
	end := func(r *clientv3.WatchResponse) { f.feedEndedLocked(d, r.Err()) }
	f.running.Go(func() { f.follow(u, deliver, end) })
	return joined
}

// broadcastLocked passes a batch to the watchers of a feed.
func (f *feeds) broadcastLocked(d *feed, b *batch) {
	b.bytes += 8 * len(d.watchers) // for batch.holders
	d.next = max(d.next, b.next)
	if len(d.watchers) > 1 {
		f.metrics.Events.Add(float64(len(d.watchers) - 1))
	}
	for w := range d.watchers {
		switch {
		case w.replay != nil:
			if w.stream.queue.replayGate() != nil { // the watcher will not catch up soon
				f.detachLocked(w)
			}
		case b.next <= w.next && len(b.events) > 0: // the watcher has these events already
		case w.stream.queue.admits(b):
			w.deliverLocked(b)
		case len(b.events) == 0: // a client that is not reading can do without a progress notification
			w.next = max(w.next, b.next)
		default:
			// The watcher has missed nothing before this batch, so it needs no older history.
			w.next = max(w.next, b.events[0].revision)
			f.detachLocked(w)
			w.resumeLaterLocked()
		}
	}
}

// deliverLocked queues the part of a batch that is new to the watcher.
func (w *watcher) deliverLocked(b *batch) {
	first := b.search(w.next)
	wantsProgress := len(b.events) == 0 && w.progress && b.next >= w.next
	if first < len(b.events) || wantsProgress {
		w.stream.queue.add(queuedResponse{batch: b, first: int32(first), watchID: w.id, mayFragment: w.fragment})
		w.header = b.header
	}
	w.next = max(w.next, b.next)
}

// feedEndedLocked handles the end of a feed's watch.
func (f *feeds) feedEndedLocked(d *feed, err error) {
	for w := range d.watchers {
		f.detachLocked(w)
		switch {
		case f.ctx.Err() != nil:
			w.stream.stop(errClosing())
		case errors.Is(err, rpctypes.ErrNoLeader): // needsLeader is part of the key
			w.stream.stop(err)
		case w.replay == nil:
			w.resumeLaterLocked()
		}
	}
}

// openReplay starts a replay for a watcher that has neither a feed nor a replay. The now header is needed
// only for a new watcher.
func (f *feeds) openReplay(w *watcher, now *pb.ResponseHeader) error {
	cluster, release, err := f.history.acquire(w.stream.address)
	if err != nil {
		return err
	}
	start := cmp.Or(w.next, now.GetRevision()+1)
	u, err := f.watch(w.stream.replayContext(f.ctx), cluster, w, start)
	if err != nil {
		release()
		return err
	}
	p := &replay{stop: u.stop, openedAt: u.createdAt}

	f.mu.Lock()
	defer f.mu.Unlock()
	if w.header == nil {
		w.announceLocked(now)
	}
	w.replay = p
	f.catchUpLocked(w)
	deliver := func(b *batch) {
		if w.replay == p {
			w.deliverLocked(b)
			f.catchUpLocked(w)
		}
		w.stream.queue.drop(b.header) // in case the watcher had no use for the batch
	}
	end := func(r *clientv3.WatchResponse) {
		if w.replay == p {
			f.replayEndedLocked(w, r)
		}
	}
	w.stream.queue.account.Add(memory.Watches, w.key.watchBytes())
	f.running.Go(func() {
		defer w.stream.queue.account.Add(memory.Watches, -w.key.watchBytes())
		defer release()
		f.follow(u, deliver, end)
	})
	return nil
}

// catchUpLocked moves a replaying watcher to its feed if possible. If the watcher has received all of the
// history and there is no feed yet, catchUpLocked requests a feed.
func (f *feeds) catchUpLocked(w *watcher) {
	if f.joinLocked(w, nil) || w.next <= w.replay.openedAt {
		return
	}
	if f.shared[w.key] == nil {
		w.resumeLaterLocked()
	}
}

// replayEndedLocked handles the end of a replay's watch, whose last response was r.
func (f *feeds) replayEndedLocked(w *watcher, r *clientv3.WatchResponse) {
	f.cancelLocked(w)
	switch {
	case f.ctx.Err() != nil:
		w.stream.stop(errClosing())
	case w.next < r.CompactRevision:
		w.stream.queue.push(&pb.WatchResponse{
			Header: r.Header, WatchId: w.id, Canceled: true, CompactRevision: r.CompactRevision,
		})
	default:
		w.stream.stop(streamError(r.Err()))
	}
}

func (w *watcher) stopReplayLocked() {
	if w.replay != nil {
		w.replay.stop()
		w.replay = nil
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
	f.cancelLocked(w)
	return w.header
}

func (f *feeds) cancelLocked(w *watcher) {
	w.canceled = true
	w.stopReplayLocked()
	if w.feed != nil {
		f.detachLocked(w)
	}
}

// attachLocked adds a watcher to a feed, unless it is there already. The gauge counts watchers
// without a watch of their own.
func (f *feeds) attachLocked(w *watcher, d *feed) {
	if w.feed == d {
		return
	}
	d.watchers[w] = struct{}{}
	w.feed = d
	if d.payer == nil {
		d.chargeLocked(w)
	}
	if len(d.watchers) > 1 {
		f.metrics.Watchers.Inc()
	}
}

// detachLocked removes a watcher from its feed. The feed ends with its last watcher.
func (f *feeds) detachLocked(w *watcher) {
	d := w.feed
	w.feed = nil
	delete(d.watchers, w)
	if d.payer == w {
		w.stream.queue.account.Add(memory.Watches, -d.key.watchBytes())
		d.payer = nil
		for other := range d.watchers {
			d.chargeLocked(other)
			break
		}
	}
	if len(d.watchers) > 0 {
		f.metrics.Watchers.Dec()
		return
	}
	f.closeLocked(d)
}

func (d *feed) chargeLocked(w *watcher) {
	d.payer = w
	w.stream.queue.account.Add(memory.Watches, d.key.watchBytes())
}

func (f *feeds) closeLocked(d *feed) {
	d.stop()
	if f.shared[d.key] == d {
		delete(f.shared, d.key)
	}
}
