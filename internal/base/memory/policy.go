package memory

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"
)

// Pressure says how an account has to treat requests for more memory.
type Pressure int

const (
	// None means that the account may grow.
	None Pressure = iota
	// Wait means that the client has to be slowed down. What it has sent already may still be kept.
	Wait
	// Full means that the client is still sending although it was slowed down. New requests must be turned away,
	// in a way that lets the client send them again.
	Full
)

// WatcherPatience is how long a new watcher waits for memory before it is rejected. A watcher stays until its client
// cancels it, so it cannot overdraw the budget as a request does. The wait is longer than the budget takes to reset
// stalled streams, so what the client still holds by then is what it wants to keep.
const WatcherPatience = patience + 10*time.Second

// These are the thresholds of the policy, in percent of the total. The package comment has them in a table.
const (
	waitPercent  = 60
	fullPercent  = 75
	highPercent  = 85
	evictPercent = 95
)

const (
	// guaranteedBytes is the smallest share of a connection, in addition to its fixed cost.
	guaranteedBytes = 128 << 10
	// patience is how long a stream may stall while others need its memory. It is long enough for a client that is
	// busy or briefly paused. Under high pressure, highPatience applies instead.
	patience     = 20 * time.Second
	highPatience = time.Second
	// checkInterval is how often Run looks for stalled streams while there is pressure.
	checkInterval = 100 * time.Millisecond
	// warnInterval is the least time between two warnings.
	warnInterval = time.Minute
)

func percent(total, p int64) int64 { return total / 100 * p }

// anonymousBytes returns how much the connections without a user may hold together beyond their guaranteed shares.
func anonymousBytes(total int64) int64 { return min(total/16, 16<<20) }

// pressureLocked returns the pressure that the account would be under if it held n more bytes.
func (a *Account) pressureLocked(n int64) Pressure {
	b, c := a.budget, a.client
	work := a.used.Load() - a.byPurpose[Connections].Load() + n
	if c == nil || work <= blockBytes { // every account has paid for one block
		return None
	}
	total := b.total.Load()
	used := b.mu.used + n
	var p Pressure
	if a.isWithinShareLocked(n) {
		p = pressureAt(used, percent(total, highPercent), total)
	} else {
		p = pressureAt(used, percent(total, waitPercent), percent(total, fullPercent))
	}
	if c.name == Anonymous && work > guaranteedBytes {
		p = max(p, pressureAt(c.excess+n, anonymousBytes(total), 2*anonymousBytes(total)))
	}
	return p
}

func pressureAt(used, wait, full int64) Pressure {
	switch {
	case used > full:
		return Full
	case used > wait:
		return Wait
	}
	return None
}

// isWithinShareLocked reports whether the account would be within its share if it held n more bytes.
func (a *Account) isWithinShareLocked(n int64) bool {
	b, c := a.budget, a.client
	work := a.used.Load() - a.byPurpose[Connections].Load() + n
	if work <= guaranteedBytes {
		return true
	}
	if c.name == Anonymous {
		return false
	}
	share := b.shareLocked()
	return c.paid+n <= share || work <= share/int64(len(c.accounts))
}

func (a *Account) isClientWithinShareLocked(n int64) bool {
	return a.client == nil || a.isWithinShareLocked(n) && a.client.paid+n <= a.budget.shareLocked()
}

// watcherPercentLocked returns how full the budget may be after the account has added a watcher of n bytes under
// pressure. The results stay clear of the next threshold, so that watchers alone get no stream refused or evicted.
func (a *Account) watcherPercentLocked(n int64) int64 {
	switch {
	case a.isClientWithinShareLocked(n):
		return 100
	case a.client.name == Anonymous:
		return 0
	case a.isWithinShareLocked(n):
		return (highPercent + evictPercent) / 2
	}
	return (waitPercent + fullPercent) / 2
}

// shareLocked returns an equal part of what clients may use freely. There must be at least one client.
func (b *Budget) shareLocked() int64 {
	return percent(b.total.Load(), waitPercent) / int64(len(b.mu.clients))
}

// denials records which accounts were denied memory since Run last checked. It is enough to know whether there
// was one account or several.
type denials struct {
	first   *Account
	several bool
}

func (d *denials) add(a *Account) {
	if d.first == nil {
		d.first = a
	}
	d.several = d.several || d.first != a
}

// byOther reports whether an account other than a was denied memory.
func (d *denials) byOther(a *Account) bool { return d.several || d.first != nil && d.first != a }

func (b *Budget) denyLocked(a *Account) {
	if b.mu.denied.first == nil {
		b.signal()
	}
	b.mu.denied.add(a)
}

// Run applies the policy until ctx ends: it gives memory to waiting requests and takes it back from clients that
// make no progress. It sleeps while there is no pressure.
func (b *Budget) Run(ctx context.Context) {
	timer := b.cfg.Clock.NewTimer(checkInterval)
	defer timer.Stop()
	armed := true
	mayEvict := true // cleared until the next check if there was nobody to evict
	var warned time.Time
	for {
		due := false
		select {
		case <-b.wake:
		case <-timer.C():
			armed, due = false, true
		case <-ctx.Done():
			return
		}
		for _, granted := range append(b.grant(serving), b.grant(arriving)...) {
			granted()
		}
		// Eviction does not wait for the timer, because new connections wait for it.
		if due || mayEvict && b.mustEvict() {
			mayEvict = b.reclaim(due, &warned) || due
		}
		if !armed && b.isUnderPressure() {
			timer.Reset(checkInterval)
			armed = true
		}
	}
}

func (b *Budget) isUnderPressure() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.mu.waiting) > 0 || b.mu.denied.first != nil || b.mu.used > percent(b.total.Load(), highPercent)
}

func (b *Budget) mustEvict() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.used-b.mu.evicting > percent(b.total.Load(), evictPercent)
}

// grant gives memory to the waiters of a stage that may have it now, and returns their callbacks. If some are left and
// no request of that stage is overdrawn, the first of them overdraws the budget.
func (b *Budget) grant(s stage) (callbacks []func()) {
	now := b.cfg.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	accounts := slices.DeleteFunc(slices.Collect(maps.Keys(b.mu.waiting)), func(a *Account) bool {
		return a.waiters[s].Len() == 0
	})
	if len(accounts) == 0 {
		return nil
	}
	b.settleOverdraftLocked(s, now)
	slices.SortFunc(accounts, func(x, y *Account) int {
		return cmp.Or(
			cmp.Compare(x.client.paid, y.client.paid),
			cmp.Compare(x.resets, y.resets),
			cmp.Compare(x.firstWaiterLocked(s).ticket, y.firstWaiterLocked(s).ticket),
		)
	})
	for _, a := range accounts {
		for a.waiters[s].Len() > 0 {
			w := a.firstWaiterLocked(s)
			if !w.reservation.tryGrowLocked(w.bytes) {
				if b.mu.overdraft[s].request != nil {
					break
				}
				w.reservation.overdrawLocked(w.bytes)
			}
			b.dequeueLocked(w)
			if w.done != nil {
				w.done <- nil
			} else {
				callbacks = append(callbacks, w.granted)
			}
		}
	}
	return callbacks
}

func (a *Account) firstWaiterLocked(s stage) *waiter { return a.waiters[s].Front().Value.(*waiter) }

// holder is a copy of what reclaim needs to know about an account.
type holder struct {
	account    *Account
	client     string
	clientPaid int64
	held       int64
	// The remaining fields order the holders; see holdersLocked.
	clientRank, hostRank, rank int64
	order                      int64
}

// These are the ranks of connections that hold little. A connection that holds much is ranked by its bytes.
const (
	rankBusy   = iota // it has open streams
	rankIdle          // it has made a call, but has no streams now
	rankSilent        // it has never made a call
)

func (a *Account) holderLocked() holder {
	c := a.client
	h := holder{account: a, client: c.name, clientPaid: c.paid, held: a.Held(), clientRank: c.paid, order: -a.number}
	if c.name == Anonymous && c.paid > 2*anonymousBytes(a.budget.total.Load()) {
		h.clientRank = math.MaxInt64
	}
	switch work := h.held - a.byPurpose[Connections].Load(); {
	case work > guaranteedBytes:
		h.rank = work
	case work > 0:
		h.rank = rankBusy
	case a.identified.Load():
		h.rank = rankIdle
	default:
		h.rank = rankSilent
	}
	// A new connection may be about to make its first call, so among those that have no identity, the oldest goes first.
	if !a.identified.Load() {
		h.order = math.MinInt64 + a.number
	}
	return h
}

// reclaim takes memory back. It resets stalled streams only if the resetStalled argument is true. The warned
// argument points to the time of the last warning. It reports whether any client was affected.
func (b *Budget) reclaim(resetStalled bool, warned *time.Time) bool {
	var victims []holder
	if resetStalled {
		victims = b.resetStalled()
	}
	if len(victims) == 0 {
		victims = b.evict()
	}
	now := b.cfg.Clock.Now()
	if len(victims) == 0 || now.Sub(*warned) < warnInterval {
		return len(victims) > 0
	}
	*warned = now
	b.cfg.Logger.Warn(
		"memory for clients is running out, so requests or connections of the client that holds the most were reset; "+
			"check that client, or raise the memory limit",
		zap.String("client", victims[0].client),
		zap.Int64("client-bytes", victims[0].clientPaid),
		zap.Int64("budget-bytes", b.Total()),
	)
	return true
}

// holdersLocked returns the accounts that can give up memory and that satisfy the given condition, in the order in
// which they should. Clients without a user come first if they hold much, and then the largest client. Within
// the former, the host that holds the most comes first. Then large connections come first, idle ones next, and
// established connections last.
func (b *Budget) holdersLocked(include func(*Account) bool) []holder {
	var holders []holder
	for _, c := range b.mu.clients {
		hostRanks := c.hostRanksLocked()
		for a := range c.accounts {
			if a.owner != nil && !a.disowned && include(a) {
				h := a.holderLocked()
				h.hostRank = hostRanks[a.host]
				holders = append(holders, h)
			}
		}
	}
	slices.SortFunc(holders, func(x, y holder) int {
		return cmp.Or(
			cmp.Compare(y.clientRank, x.clientRank),
			cmp.Compare(y.hostRank, x.hostRank),
			cmp.Compare(y.rank, x.rank),
			cmp.Compare(x.order, y.order),
		)
	})
	return holders
}

// hostRanksLocked returns what each host of the anonymous client holds, and nil for other clients. It leaves out
// hosts that hold little, so that in a flood from many addresses the state of a connection still decides.
func (c *client) hostRanksLocked() map[string]int64 {
	if c.name != Anonymous {
		return nil
	}
	paid := map[string]int64{}
	for a := range c.accounts {
		paid[a.host] += a.paid.Load()
	}
	maps.DeleteFunc(paid, func(_ string, bytes int64) bool { return bytes <= guaranteedBytes })
	return paid
}

// resetStalled resets the stalled streams of accounts that hold memory which others need. It returns those accounts.
func (b *Budget) resetStalled() (victims []holder) {
	b.mu.Lock()
	denied := b.mu.denied
	b.mu.denied = denials{}
	total := b.total.Load()
	high := b.mu.used > percent(total, highPercent)
	var overdrawn []*Account
	for _, o := range b.mu.overdraft {
		if o.request != nil {
			overdrawn = append(overdrawn, o.request.account)
		}
	}
	holders := b.holdersLocked(func(a *Account) bool {
		return high || denied.byOther(a) && (slices.Contains(overdrawn, a) || !a.isWithinShareLocked(0))
	})
	// Free somewhat more than is necessary, so that many requests can continue and not just one.
	wanted := max(b.mu.used-percent(total, waitPercent), 0) + total/8
	b.mu.Unlock()

	limit := patience
	if high {
		limit = highPatience
	}
	for _, h := range holders {
		if (wanted > 0 || slices.Contains(overdrawn, h.account)) && h.account.owner.ResetStalled(limit) {
			wanted -= h.held
			victims = append(victims, h)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, h := range victims {
		h.account.resets++
		b.mu.counts.Resets++
		b.noteClosedLocked(h.account)
	}
	return victims
}

func (b *Budget) noteClosedLocked(a *Account) {
	if a.client != nil {
		b.mu.counts.LastClosed = a.client.name
	}
}

// evict closes connections if the budget is nearly used up, and returns their accounts.
func (b *Budget) evict() (victims []holder) {
	now := b.cfg.Clock.Now()
	b.mu.Lock()
	total := b.total.Load()
	if b.mu.used > percent(total, evictPercent) {
		// The memory of connections that are being closed counts as free, or each check would close more of them.
		enough := b.mu.used-b.mu.evicting <= percent(total, evictPercent)
		for _, h := range b.holdersLocked(func(*Account) bool { return true }) {
			a := h.account
			if a.evictedAt.IsZero() {
				// Large connections are closed until the pressure eases. Small ones are closed only as far as necessary,
				// so that a surge of new connections displaces its own members and not the established ones.
				target := percent(total, highPercent)
				if h.rank <= guaranteedBytes {
					target = percent(total, evictPercent)
				}
				enough = enough || b.mu.used-b.mu.evicting <= target
				if enough {
					continue
				}
				b.mu.evicting += a.paid.Load()
				b.mu.counts.Evictions++
				b.noteClosedLocked(a)
			} else if now.Sub(a.evictedAt) < highPatience { // it is finishing its writes
				continue
			}
			a.evictedAt = now
			victims = append(victims, h)
		}
	}
	b.mu.Unlock()
	for _, h := range victims {
		h.account.owner.Evict()
	}
	return victims
}
