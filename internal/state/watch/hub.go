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
	"keelson/internal/base/memory"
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

	// Memory is the budget that the streams' accounts belong to. The hub opens an account of its own for what the
	// streams share. If Memory is nil, only the limits below apply. A small budget lowers the first three of them.
	Memory *memory.Budget

	// InboxBytes limits the size of the batches that have not been matched yet.
	InboxBytes int
	// WatcherBytes and StreamBytes limit the events queued for one watcher and for one stream. Bytes shared by
	// several watchers count once for their stream.
	WatcherBytes int
	StreamBytes  int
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

// The following limits shrink with the budget. The inbox and the passes are charged whatever the pressure, so together
// they must fit into the tenth of the budget that lies between making everybody wait and closing connections.

func (h *Hub) inboxLimit() int   { return h.scale(h.cfg.InboxBytes, 16) }
func (h *Hub) passLimit() int    { return h.scale(passBytes, 64) }
func (h *Hub) streamLimit() int  { return h.scale(h.cfg.StreamBytes, 8) }
func (h *Hub) watcherLimit() int { return h.scale(h.cfg.WatcherBytes, 64) }

func (h *Hub) scale(limit int, divisor uint64) int {
	return int(min(uint64(limit), uint64(h.cfg.Memory.Total())/divisor+1))
}

// queueLimits is a copy of what decides whether a queue is full, which is checked for each delivery.
type queueLimits struct {
	watcher, stream int
	short           bool
}

// refreshLimitsLocked is called before events are queued.
func (h *Hub) refreshLimitsLocked() {
	h.limits = queueLimits{watcher: h.watcherLimit(), stream: h.streamLimit(), short: h.short.Load()}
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
	grantedBytes atomic.Int64 // size of the bodies that grants pay for

	// See charges.go.
	account  *memory.Account // set once
	events   pool            // the bodies that are queued or being sent, each counted once, minus the streams' bills
	buffers  pool            // the inbox, and the events of rounds and passes that are not queued yet
	mustBill atomic.Bool     // whether the timekeeper has to bill the streams
	short    atomic.Bool     // whether memory for events has been short since the last bill
	billedAt time.Time       // owned by the timekeeper

	mu             lockorder.Mutex[lockorder.WatchHub]
	unsyncedFilled sync.Cond // signaled when a watcher becomes unsynced and when the hub closes

	// Guarded by mu.
	closed        bool
	limits        queueLimits
	matched       int64 // all events up to here are queued for synced watchers; only matching advances it
	compacted     int64 // newest known compaction; -1 if none
	streams       map[*Stream]struct{}
	retrying      []*Stream // see RetryLater
	retryAt       time.Time
	matching      matchSet    // the synced watchers, by key
	synced        watcherList // the same watchers as in the matching field
	unsynced      watcherList
	paused        watcherList
	starved       watcherList
	progressAsked []*Stream // streams waiting for the matcher to reach their askedAt revision
	ticks         tickHeap
	staged        []*ReadyList // lists to notify when the lock is released

	ticksChanged chan struct{} // wakes the timekeeper; holds one token
	round        round         // guarded by mu
	indirect     int           // batches that Deliver still leaves to the matcher; owned by its caller
}

// NewHub creates a hub that starts at the present revision of cfg.Source. Streams may be opened
// before Start, which starts the delivery.
func NewHub(cfg Config) *Hub {
	h := &Hub{
		cfg:       cfg.withDefaults(),
		done:      make(chan struct{}),
		compacted: -1,
		streams:   make(map[*Stream]struct{}),

		ticksChanged: make(chan struct{}, 1),
	}
	h.unsyncedFilled.L = &h.mu
	h.account = cfg.Memory.Open(accountName, 0, nil)
	h.account.Identify(accountName) // otherwise it would be anonymous while users are required
	h.events = pool{budget: cfg.Memory, account: h.account, grew: h.eventsGrew}
	h.buffers = pool{budget: cfg.Memory, account: h.account}
	h.inbox = newInbox(&h.buffers, &h.watchers)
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
	h.account.Close()
}

// Publish passes the next batch of applied changes to the hub. It never blocks. The hub retains the
// events' bytes, which must not change. The store must already have published a view that includes the
// batch. An empty batch with a higher revision means that the store was replaced by a snapshot, in
// which case watchers continue from history.
func (h *Hub) Publish(b base.Batch) { h.inbox.put(b, h.inboxLimit()) }

// Compacted cancels the watchers that still need history below rev. It never blocks.
func (h *Hub) Compacted(rev int64) { h.inbox.putCompacted(rev) }

// Stats holds a hub's counters, for metrics.
type Stats struct {
	Streams       int64
	Watchers      int64
	SlowWatchers  int64  // watchers that are not synced
	PendingEvents int64  // events currently queued, counted once per receiver
	PendingBytes  int64  // memory used by the queued responses
	InboxBytes    int64  // bytes published but not matched yet
	QueuedEvents  uint64 // events queued since startup, counted once per receiver
}

// Stats returns the current counters. They are not read atomically.
func (h *Hub) Stats() Stats {
	pending, billed := 0, 0
	h.mu.Lock()
	streams := len(h.streams)
	for s := range h.streams {
		s.mu.Lock()
		pending += s.pendingEvents
		billed += s.billed
		s.mu.Unlock()
	}
	h.mu.Unlock()
	return Stats{
		Streams:       int64(streams),
		Watchers:      h.watchers.Load(),
		SlowWatchers:  h.slowWatchers.Load(),
		PendingEvents: int64(pending),
		PendingBytes:  max(0, h.events.used.Load()+int64(billed)) + h.grantedBytes.Load(),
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
