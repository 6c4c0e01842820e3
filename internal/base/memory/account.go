package memory

import (
	"container/list"
	"context"
	"net"
	"sync/atomic"
	"time"
)

// An Owner holds the memory of an Account and can give it up. Its methods must not block.
type Owner interface {
	// ResetStalled ends the streams that have been waiting for the client, without real progress, for at least
	// the given time. It reports whether there were any. It must spare writes that have been received completely,
	// because clients do not retry them.
	ResetStalled(patience time.Duration) bool
	// Evict closes the connection. It may first let received writes finish, for a limited time. It is called again
	// while the memory is still needed.
	Evict()
}

// Account holds the charges of one connection.
type Account struct {
	// Set once.
	budget *Budget
	owner  Owner  // may be nil
	host   string // as given to Open
	number int64  // accounts are numbered in the order of their creation

	used      atomic.Int64 // without an overdraft
	byPurpose [purposes]atomic.Int64
	// paid is what the account has taken from the budget. It changes only with Budget.mu held.
	paid       atomic.Int64
	identified atomic.Bool

	// Guarded by Budget.mu.
	client    *client           // nil after Close
	excess    int64             // the part of paid beyond the fixed cost and guaranteedBytes
	waiters   [stages]list.List // of *waiter, in the order in which they are served
	polling   int               // see CountWaiting
	resets    int               // how often stalled streams were reset
	evictedAt time.Time
	disowned  bool
}

// blockBytes is the least that an account takes from the budget at a time. An account keeps at least
// one block in reserve.
const blockBytes = 16 << 10

// Resident returns the charge for n bytes that are allocated once and then stay, such as the buffers of a connection
// or the stack of an idle stream. The budget is only half of the free memory, because the garbage collector needs as
// much again for memory that is turned over. Memory that stays needs no such headroom, so it costs half.
func Resident(n int) int { return n / 2 }

// unpaidBytes is how much an account may use beyond what it has paid. Its spare block is part of the cost of
// a connection, and is charged as resident memory.
var unpaidBytes = int64(blockBytes - Resident(blockBytes))

// Open returns an account for a new connection from the given host, and charges it the connection's fixed cost.
// The owner may be nil if the memory cannot be taken back. The caller must close the account.
func (b *Budget) Open(host string, fixedBytes int, owner Owner) *Account {
	if b == nil {
		return nil
	}
	name := host
	if b.cfg.RequiresUser != nil && b.cfg.RequiresUser() {
		name = Anonymous
	}
	a := &Account{budget: b, owner: owner, host: host}
	a.used.Store(int64(fixedBytes))
	a.byPurpose[Connections].Store(int64(fixedBytes))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.opened++
	a.number = b.mu.opened
	a.joinLocked(name)
	return a
}

// Host returns the name under which a connection from addr is opened: its address without the port.
func Host(addr net.Addr) string {
	if addr == nil {
		return ""
	}
	host, _, err := net.SplitHostPort(addr.String())
	if err != nil {
		return addr.String()
	}
	return host
}

// NeedsIdentity reports whether the caller should find out who the client is and call Identify. That is the case
// until Identify has been called.
func (a *Account) NeedsIdentity() bool { return a != nil && !a.identified.Load() }

// Identify moves the account to the named client. While users are required, call it only for a client that has
// proved who it is. Only the first call has an effect, so a connection that carries the calls of several users,
// as a proxy's does, is charged to the first.
func (a *Account) Identify(name string) {
	if a == nil || a.identified.Swap(true) {
		return
	}
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.client != nil {
		a.leaveLocked()
		a.joinLocked(name)
	}
}

func (a *Account) joinLocked(name string) {
	b := a.budget
	c := b.mu.clients[name]
	if c == nil {
		c = &client{name: name, accounts: map[*Account]struct{}{}}
		b.mu.clients[name] = c
	}
	c.accounts[a] = struct{}{}
	a.client = c
	a.settleLocked()
}

func (a *Account) leaveLocked() {
	a.payLocked(0)
	delete(a.client.accounts, a)
	if len(a.client.accounts) == 0 {
		delete(a.budget.mu.clients, a.client.name)
	}
	a.client = nil
}

// Disown says that the connection has ended, although work for it continues. The charges count until Close, so they
// slow down the client's other connections. The owner is not asked for memory anymore, and no other connection is
// evicted in its place.
func (a *Account) Disown() {
	if a == nil {
		return
	}
	b := a.budget
	now := b.cfg.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	a.disowned = true
	if a.evictedAt.IsZero() {
		a.evictedAt = now
		b.mu.evicting += a.paid.Load()
	}
}

// Close releases everything that the account holds, including its reservations. Requests that are waiting for
// memory get ErrClosed. Later charges are not counted.
func (a *Account) Close() {
	if a == nil {
		return
	}
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.client == nil {
		return
	}
	for s := range stages {
		for a.waiters[s].Len() > 0 {
			w := a.firstWaiterLocked(s)
			b.dequeueLocked(w)
			if w.done != nil {
				w.done <- ErrClosed
			}
		}
		if a.isOverdrawnLocked(s) {
			b.mu.overdraft[s] = overdraft{}
			b.signal()
		}
	}
	a.leaveLocked()
}

func (a *Account) waitingLocked() int { return a.waiters[serving].Len() + a.waiters[arriving].Len() }

func (a *Account) isOverdrawnLocked(s stage) bool {
	r := a.budget.mu.overdraft[s].request
	return r != nil && r.account == a
}

// Held returns how many bytes are charged to the account.
func (a *Account) Held() int64 {
	if a == nil {
		return 0
	}
	var held int64
	for p := range purposes {
		held += a.byPurpose[p].Load()
	}
	return held
}

// Add charges n bytes whatever the pressure, or releases them if n is negative. It is for memory that is in use
// already. The caller must make sure that the client cannot repeat such charges under pressure.
func (a *Account) Add(p Purpose, n int) {
	if a == nil || n == 0 {
		return
	}
	a.byPurpose[p].Add(int64(n))
	used, paid := a.used.Add(int64(n)), a.paid.Load()
	if used <= paid+unpaidBytes && paid+unpaidBytes <= used+used/4+2*blockBytes {
		return
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.settleLocked()
}

// TryGrow charges n bytes if the account need not wait for them, and reports whether it did. Release them with Add.
func (a *Account) TryGrow(p Purpose, n int) bool {
	if a == nil {
		return true
	}
	b := a.budget
	if !b.tight.Load() && a.used.Load()+int64(n) <= a.paid.Load()+unpaidBytes {
		a.Add(p, n)
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.pressureLocked(int64(n)) != None {
		b.denyLocked(a)
		return false
	}
	a.addLocked(p, int64(n))
	return true
}

// TryAddWatcher is like TryGrow, for a new watcher. A watcher gets no turn to overdraw the budget, and idle
// connections can keep the budget nearly full for good. So watchers go on for a while where other requests wait.
// A client that is within its share may use all of the budget for them, and eviction frees memory.
func (a *Account) TryAddWatcher(n int) bool {
	paid := a.TryGrow(Watches, n)
	if paid {
		return true
	}
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.used+int64(n) > percent(b.total.Load(), a.watcherPercentLocked(int64(n))) {
		return false
	}
	a.addLocked(Watches, int64(n))
	return true
}

// Pressure returns the pressure that the account is under.
func (a *Account) Pressure() Pressure {
	if a == nil || !a.budget.tight.Load() {
		return None
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.pressureLocked(0)
}

// Fits reports whether TryGrow would charge n bytes now.
func (a *Account) Fits(n int) bool {
	if a == nil || !a.budget.tight.Load() && n <= blockBytes {
		return true
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.pressureLocked(int64(n)) == None
}

// IsWithinShare reports whether the account would be within its share if it held n more bytes. If so, any pressure
// on it is caused by others.
func (a *Account) IsWithinShare(n int) bool {
	if a == nil {
		return true
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.client == nil || a.isWithinShareLocked(int64(n))
}

// IsClientWithinShare is like IsWithinShare for all connections of the account's client together. A client with
// many small connections can be beyond its share although each of them is within its own.
func (a *Account) IsClientWithinShare(n int) bool {
	if a == nil {
		return true
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.isClientWithinShareLocked(int64(n))
}

// CountWaiting counts the start (1) or end (-1) of a wait in which the caller polls TryAddWatcher.
// It affects only reports.
func (a *Account) CountWaiting(change int) {
	if a == nil {
		return
	}
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.polling += change
	a.budget.mu.counts.Waits += int64(max(change, 0))
}

func (a *Account) addLocked(p Purpose, n int64) {
	a.byPurpose[p].Add(n)
	a.used.Add(n)
	a.settleLocked()
}

// settleLocked takes from the budget what the account uses, plus a reserve that grows with that amount. The reserve
// lets the usage of a busy connection rise and fall without touching the budget each time.
func (a *Account) settleLocked() {
	if a.client != nil {
		used := a.used.Load()
		a.payLocked(used + used/16 + blockBytes - unpaidBytes)
	}
}

func (a *Account) payLocked(paid int64) {
	more := paid - a.paid.Swap(paid)
	excess := max(0, paid-a.byPurpose[Connections].Load()-guaranteedBytes)
	a.client.paid += more
	a.client.excess += excess - a.excess
	a.excess = excess
	a.budget.mu.used += more
	if !a.evictedAt.IsZero() {
		a.budget.mu.evicting += more
	}
	a.budget.changedLocked()
	if more < 0 && len(a.budget.mu.waiting) > 0 {
		a.budget.signal()
	}
}

type (
	accountKey struct{}
	requestKey struct{}
)

// NewContext returns a context that carries the account of a connection.
func NewContext(ctx context.Context, a *Account) context.Context {
	return context.WithValue(ctx, accountKey{}, a)
}

// FromContext returns the account that ctx carries, or nil if it carries none.
func FromContext(ctx context.Context) *Account {
	a, _ := ctx.Value(accountKey{}).(*Account)
	return a
}
