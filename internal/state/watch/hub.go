package watch

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lockorder"
)

// ErrClosed is returned by Next and Take when the stream or the hub is closed.
var ErrClosed = errors.New("watch: closed")

// Config holds a hub's dependencies and limits. A zero limit selects the default.
type Config struct {
	Source Source
	// LocalSource is read with the hub's lock held, so its views must fail rather than wait for another
	// member. A read that fails is retried on Source, without the lock. If LocalSource is nil, Source is used.
	LocalSource Source

	Clock  clock.Clock
	Logger *zap.Logger
	// Rand adds jitter to progress messages, and is used under the hub's lock. If it is nil, there is no jitter.
	Rand *rand.Rand

	// InboxBytes limits the size of the batches that have not been matched yet.
	InboxBytes int
	// WatcherBytes, StreamBytes and TotalBytes limit the events queued for one watcher, one stream
	// and all streams. Bytes shared by several watchers count once for their stream and once for
	// the total.
	WatcherBytes int
	StreamBytes  int
	TotalBytes   int64
	// ClientsBytes limits the memory for all clients' watchers and, separately, for their queued control
	// responses. One client may hold a quarter of it. Beyond the limit, create requests are rejected or
	// IsOverLimit reports true.
	ClientsBytes int64
	// MaxFragmentBytes limits a fragment of a response.
	MaxFragmentBytes int
	// MaxControlResponses limits the control responses queued for a stream. At the limit, further requests wait.
	MaxControlResponses int
	// ProgressInterval is the time between progress messages for a watcher that has no events. Each
	// stream adds up to 10% of jitter.
	ProgressInterval time.Duration
	// Workers is the number of goroutines that read history.
	Workers int
}

// Default limits. The inbox holds about 60,000 changes of 512 bytes, a second or more of writes at
// full speed. A watcher may have some 2,000 such events queued, far more than a healthy client has.
// A stream may queue four times as much as a transport buffers. Two workers are enough to read history as
// fast as watchers consume it.
const (
	defaultInboxBytes          = 32 << 20
	defaultWatcherBytes        = 1 << 20
	defaultStreamBytes         = 16 << 20
	defaultTotalBytes          = 256 << 20
	defaultClientsBytes        = 1 << 30
	defaultMaxFragmentBytes    = 2 << 20
	defaultMaxControlResponses = 16 << 10
	defaultProgressInterval    = 10 * time.Minute
	maxWorkers                 = 2
)

func (c Config) withDefaults() Config {
	orInt := func(v *int, d int) {
		if *v == 0 {
			*v = d
		}
	}
	orInt(&c.InboxBytes, defaultInboxBytes)
	orInt(&c.WatcherBytes, defaultWatcherBytes)
	orInt(&c.StreamBytes, defaultStreamBytes)
	orInt(&c.MaxFragmentBytes, defaultMaxFragmentBytes)
	orInt(&c.MaxControlResponses, defaultMaxControlResponses)
	orInt(&c.Workers, max(1, min(maxWorkers, runtime.GOMAXPROCS(0)/2)))
	if c.TotalBytes == 0 {
		c.TotalBytes = defaultTotalBytes
	}
	if c.ClientsBytes == 0 {
		c.ClientsBytes = defaultClientsBytes
	}
	if c.ProgressInterval == 0 {
		c.ProgressInterval = defaultProgressInterval
	}
	if c.LocalSource == nil {
		c.LocalSource = c.Source
	}
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	return c
}

// Hub delivers the applied changes of a member to its watch streams. Methods may be called from any
// goroutine.
type Hub struct {
	cfg   Config // set once
	inbox *inbox // set once
	done  chan struct{}
	tasks sync.WaitGroup

	// These are counters; see Stats.
	watchers     atomic.Int64
	slowWatchers atomic.Int64
	queuedEvents atomic.Uint64
	queuedBytes  atomic.Int64              // size of the bodies that are queued or being sent, each counted once
	clientsBytes [memoryKinds]atomic.Int64 // sums of client.bytes

	mu             lockorder.Mutex[lockorder.WatchHub]
	unsyncedFilled sync.Cond // signaled when a watcher becomes unsynced and when the hub closes

	// Guarded by mu.
	closed               bool
	matched              int64 // all events up to here are queued for synced watchers; only the matcher advances it
	compacted            int64 // newest known compaction; -1 if none
	streams              map[*Stream]struct{}
	clients              map[any]*client
	retriedAt, checkedAt time.Time   // see handlePressure
	matching             matchSet    // the synced watchers, by key
	synced               watcherList // the same watchers as in the matching field
	unsynced             watcherList
	paused               watcherList
	starved              watcherList
	progressAsked        []*Stream // streams waiting for the matcher to reach their askedAt revision
	ticks                tickHeap
	staged               []*ReadyList // lists to notify when the lock is released

	ticksChanged chan struct{} // wakes the timekeeper; holds one token
	round        round         // owned by the matcher
}

// NewHub creates a hub that starts at the present revision of cfg.Source. Streams may be opened
// before Start, which starts the delivery.
func NewHub(cfg Config) *Hub {
	h := &Hub{
		cfg:       cfg.withDefaults(),
		done:      make(chan struct{}),
		compacted: -1,
		streams:   make(map[*Stream]struct{}),
		clients:   make(map[any]*client),

		ticksChanged: make(chan struct{}, 1),
	}
	h.unsyncedFilled.L = &h.mu
	h.inbox = newInbox(h.cfg.InboxBytes, &h.watchers)
	h.round.prevs.source = h.cfg.LocalSource
	view := cfg.Source()
	h.matched = view.Revision()
	view.Release()
	return h
}

// Start starts the goroutines that deliver events. Close stops them.
func (h *Hub) Start() {
	h.spawn("watch-matcher", h.match)
	h.spawn("watch-timekeeper", h.keepTime)
	for range h.cfg.Workers {
		h.spawn("watch-catch-up", h.catchUp)
	}
}

func (h *Hub) spawn(name string, run func()) {
	h.tasks.Go(func() {
		pprof.Do(context.Background(), pprof.Labels("goroutine", name), func(context.Context) { run() })
	})
}

// Close closes all streams and waits for the hub's goroutines. Publish has no effect afterwards.
func (h *Hub) Close() {
	h.mu.Lock()
	if h.closed {
		h.mu.Unlock()
		return
	}
	h.closed = true
	close(h.done)
	h.unsyncedFilled.Broadcast()
	for s := range h.streams {
		h.closeStreamLocked(s)
	}
	h.unlock()
	h.inbox.close()
	h.tasks.Wait()
}

// Publish passes the next batch of applied changes to the hub. It never blocks. The hub retains the
// events' bytes, which must not change. The store must already have published a view that includes the
// batch. An empty batch with a higher revision means that the store was replaced by a snapshot, in
// which case watchers continue from history.
func (h *Hub) Publish(b base.Batch) { h.inbox.put(b) }

// Compacted cancels the watchers that still need history below rev. It never blocks.
func (h *Hub) Compacted(rev int64) { h.inbox.putCompacted(rev) }

// Stats holds a hub's counters, for metrics.
type Stats struct {
	Streams       int64
	Watchers      int64
	SlowWatchers  int64  // watchers that are not synced
	PendingEvents int64  // events currently queued, counted once per receiver
	PendingBytes  int64  // size of the queued responses
	InboxBytes    int64  // bytes published but not matched yet
	QueuedEvents  uint64 // events queued since startup, counted once per receiver
}

// Stats returns the current counters. They are not read atomically.
func (h *Hub) Stats() Stats {
	pending := 0
	h.mu.Lock()
	streams := len(h.streams)
	for s := range h.streams {
		s.mu.Lock()
		pending += s.pendingEvents
		s.mu.Unlock()
	}
	h.mu.Unlock()
	return Stats{
		Streams:       int64(streams),
		Watchers:      h.watchers.Load(),
		SlowWatchers:  h.slowWatchers.Load(),
		PendingEvents: int64(pending),
		PendingBytes:  h.queuedBytes.Load(),
		InboxBytes:    int64(h.inbox.queuedBytes()),
		QueuedEvents:  h.queuedEvents.Load(),
	}
}

// present returns the latest revision and compact revision that a client may have seen. The view
// may be ahead of the published batches, because the applier publishes the view first.
func (h *Hub) present() (revision, compacted int64) {
	view := h.cfg.Source()
	revision, compacted = view.Revision(), view.CompactRevision()
	view.Release()
	return max(revision, h.inbox.published.Load()), compacted
}

// skipLocked advances h.matched past batches that were skipped because there were no watchers.
func (h *Hub) skipLocked() {
	if skipped := h.inbox.skipped(); skipped > h.matched {
		h.jumpLocked(skipped)
	}
}
