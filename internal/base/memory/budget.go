package memory

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
)

// Purpose says what memory is used for. It affects only reports.
type Purpose int

// These are the purposes of memory.
const (
	Connections Purpose = iota // the fixed cost of a connection
	Requests                   // open streams, and requests that are arriving or being served
	Responses                  // responses that are being built or that the client has not read
	Watches                    // watchers and their events
	purposes
)

// String returns the purpose's name in metrics.
func (p Purpose) String() string {
	return [...]string{"connections", "requests", "responses", "watches"}[p]
}

// Config is the configuration of a Budget. Total and Clock are required.
type Config struct {
	// Total is how many bytes all clients together may hold. SetTotal changes it.
	Total int64
	// RequiresUser reports whether clients have to log in. It must not block. If it is nil, they do not.
	RequiresUser func() bool

	Clock  clock.Clock
	Logger *zap.Logger // may be nil
}

// Anonymous is the name of the client that owns all connections without a user while users are required.
const Anonymous = "(no user)"

// Budget is the root of the tree of accounts. Its Run method must be running, or nobody stops waiting.
type Budget struct {
	cfg   Config
	total atomic.Int64
	// tight is set while any account may be under pressure. Otherwise accounts need not take mu to find out.
	tight atomic.Bool
	wake  chan struct{} // wakes Run; holds one token

	mu struct {
		sync.Mutex
		used      int64 // sum of Account.paid
		evicting  int64 // the part of used that belongs to connections that are being closed
		clients   map[string]*client
		waiting   map[*Account]struct{} // accounts that have waiters
		opened    int64                 // how many accounts have been opened
		tickets   uint64                // numbers the waiters in their order of arrival
		overdraft [stages]overdraft
		denied    denials
		admitting chan struct{} // closed when connections may be accepted again; nil if nobody waits for that
		counts    Counts
	}
}

// client is the parent of the accounts of one identity. It is guarded by Budget.mu.
type client struct {
	name     string
	paid     int64 // sum of Account.paid
	excess   int64 // sum of Account.excess
	accounts map[*Account]struct{}
}

// overdraft is the memory that one request holds beyond the budget. It is not part of the budget's used bytes,
// because one huge request would then put every other client under pressure.
type overdraft struct {
	request *Reservation   // nil if no request is overdrawn
	parts   []*Reservation // the reservations of that request that hold overdrawn bytes
}

// New returns a Budget without accounts.
func New(cfg Config) *Budget {
	cfg.Logger = cmp.Or(cfg.Logger, zap.NewNop())
	b := &Budget{cfg: cfg, wake: make(chan struct{}, 1)}
	b.total.Store(cfg.Total)
	b.mu.clients = map[string]*client{}
	b.mu.waiting = map[*Account]struct{}{}
	return b
}

// Total returns how many bytes all clients together may hold.
func (b *Budget) Total() int64 {
	if b == nil {
		return math.MaxInt64
	}
	return b.total.Load()
}

// SetTotal changes the total. If accounts hold more than the new total, the usual policy reduces what they hold.
func (b *Budget) SetTotal(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.total.Store(bytes)
	b.changedLocked()
	b.signal()
}

// IsTight reports whether any account may be under pressure. It takes no lock. A cache that belongs to no client
// should stop growing then.
func (b *Budget) IsTight() bool { return b != nil && b.tight.Load() }

// AwaitConnection waits until there is memory for another connection. Call it before accepting one, so that
// a flood of connections waits in the kernel. It returns an error only if ctx ends.
func (b *Budget) AwaitConnection(ctx context.Context) error {
	if b == nil || !b.tight.Load() {
		return nil
	}
	b.mu.Lock()
	if b.mu.used <= b.total.Load() {
		b.mu.Unlock()
		return nil
	}
	if b.mu.admitting == nil {
		b.mu.admitting = make(chan struct{})
	}
	admitting := b.mu.admitting
	b.mu.Unlock()
	select {
	case <-admitting:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// changedLocked is called after the used bytes or the total have changed.
func (b *Budget) changedLocked() {
	total := b.total.Load()
	anonymous := b.mu.clients[Anonymous]
	tight := b.mu.used > percent(total, waitPercent) || anonymous != nil && anonymous.excess > anonymousBytes(total)
	if tight != b.tight.Load() {
		b.tight.Store(tight)
	}
	if b.mu.admitting != nil && b.mu.used <= total {
		close(b.mu.admitting)
		b.mu.admitting = nil
	}
	if b.mu.used > percent(total, highPercent) {
		b.signal()
	}
}

// signal wakes Run.
func (b *Budget) signal() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// Counts says how often the policy has acted since the Budget was created.
type Counts struct {
	Waits     int64 // requests that had to wait for memory
	Resets    int64 // connections whose stalled streams were reset
	Evictions int64 // connections that were closed
	// LastClosed is the client of the last reset or eviction, as in Stats.ByClient. It may be empty.
	LastClosed string
}

// Stats describes a Budget at one moment. All sizes are in bytes.
type Stats struct {
	Total     int64
	ByPurpose [purposes]int64  // indexed by Purpose
	ByClient  map[string]int64 // by the name that was given to Open or Identify
	Spare     int64            // what accounts have taken from the budget in advance; it counts toward the thresholds
	Waiting   int              // requests that are waiting for memory
	Counts
}

// Counts returns the Counts of Stats, in constant time.
func (b *Budget) Counts() Counts {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.counts
}

// Stats returns what the accounts hold. Its cost is proportional to the number of accounts.
func (b *Budget) Stats() Stats {
	if b == nil {
		return Stats{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s := Stats{Total: b.total.Load(), ByClient: map[string]int64{}, Counts: b.mu.counts}
	for name, c := range b.mu.clients {
		for a := range c.accounts {
			s.ByClient[name] += a.Held()
			s.Spare += max(0, a.paid.Load()-a.used.Load())
			s.Waiting += a.waitingLocked() + a.polling
			for p := range purposes {
				s.ByPurpose[p] += a.byPurpose[p].Load()
			}
		}
	}
	return s
}
