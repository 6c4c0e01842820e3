package memory

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"time"
)

// ErrClosed is returned by Grow if the reservation or its account is closed.
var ErrClosed = errors.New("memory: the account is closed")

// Reservation holds the memory of one request or stream. Unlike the methods of Account, its methods always take
// the budget's lock, so it is for requests that cost far more than that.
type Reservation struct {
	// Set once.
	account *Account
	purpose Purpose
	stage   stage
	request *Reservation // stands for the whole request; see WithRequest

	// Guarded by Budget.mu.
	held      int64 // not counting the overdrawn bytes
	overdrawn int64
	settleAt  time.Time // see LimitOverdraft; zero if there is no limit
	waiter    *waiter   // nil unless the reservation is waiting
	closed    bool
}

// stage says which of two turns at overdrawing the budget a reservation waits for. A request that is arriving may be
// unable to start until those that are being served have finished, so it must not hold the turn that they need.
type stage int

const (
	serving stage = iota
	arriving
	stages
)

// waiter is a reservation that waits for memory. Either done or granted is set.
type waiter struct {
	reservation *Reservation
	bytes       int64
	ticket      uint64
	element     *list.Element
	done        chan error // buffered (1)
	granted     func()
}

// Reserve returns an empty reservation, which the caller must close.
func (a *Account) Reserve(p Purpose) *Reservation {
	if a == nil {
		return nil
	}
	r := &Reservation{account: a, purpose: p}
	r.request = r
	return r
}

// ReserveArrival is like Reserve, for a request that is still arriving and whose size is limited. One such request may
// overdraw the budget in addition to one that is being served. If the request keeps the reservation while it is
// served, call LimitOverdraft.
func (a *Account) ReserveArrival() *Reservation {
	r := a.Reserve(Requests)
	if r != nil {
		r.stage = arriving
	}
	return r
}

// Reserve returns an empty reservation in the account that ctx carries. The caller must close it.
func Reserve(ctx context.Context, p Purpose) *Reservation {
	r := FromContext(ctx).Reserve(p)
	request, _ := ctx.Value(requestKey{}).(*Reservation)
	if r != nil && request != nil {
		r.request = request.request
	}
	return r
}

// WithRequest returns a context whose reservations belong to the same request as r. Code that holds a reservation
// while it calls code that may wait for another one must pass this context. Otherwise the second reservation could
// wait for the overdraft that the first one holds.
func WithRequest(ctx context.Context, r *Reservation) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// TryGrow adds n bytes if that needs no waiting, and reports whether it did.
func (r *Reservation) TryGrow(n int) bool {
	if r == nil {
		return true
	}
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.isClosedLocked() {
		return false
	}
	return r.tryGrowLocked(int64(n))
}

// Grow waits until it can add n bytes. It returns the error of ctx, or ErrClosed. However large n is, the wait ends
// when the request gets its turn to overdraw the budget. So do not use Grow for memory that is kept indefinitely,
// such as a watcher's. Only one goroutine at a time may wait for a reservation.
func (r *Reservation) Grow(ctx context.Context, n int) error {
	if r == nil {
		return nil
	}
	b := r.account.budget
	b.mu.Lock()
	if r.isClosedLocked() {
		b.mu.Unlock()
		return ErrClosed
	}
	if r.tryGrowLocked(int64(n)) {
		b.mu.Unlock()
		return nil
	}
	w := &waiter{reservation: r, bytes: int64(n), done: make(chan error, 1)}
	b.enqueueLocked(w)
	b.mu.Unlock()
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.waiter != w {
		return <-w.done
	}
	b.dequeueLocked(w)
	return ctx.Err()
}

// GrowLater is like Grow, for callers that must not block. It returns true if it has added n bytes. Otherwise
// the granted function, which must not block, is called once the bytes have been added. If the reservation or its
// account is closed before that, the function is not called.
func (r *Reservation) GrowLater(n int, granted func()) bool {
	if r == nil {
		return true
	}
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.isClosedLocked() {
		return false
	}
	if r.tryGrowLocked(int64(n)) {
		return true
	}
	b.enqueueLocked(&waiter{reservation: r, bytes: int64(n), granted: granted})
	return false
}

// OverdraftTime is how long a request that is being served may keep others from overdrawing the budget. It is long
// enough for a write, so that slow commits hold back further large requests.
const OverdraftTime = 5 * time.Second

// LimitOverdraft is for a request that has its memory and may now wait for anything, such as a lock. If the
// reservation still overdraws the budget after OverdraftTime, and others wait, those bytes become an ordinary charge.
func (r *Reservation) LimitOverdraft() {
	if r == nil {
		return
	}
	b := r.account.budget
	at := b.cfg.Clock.Now().Add(OverdraftTime)
	b.mu.Lock()
	defer b.mu.Unlock()
	r.settleAt = at
}

// Add adds n bytes whatever the pressure; see Account.Add. If n is negative, it releases that many bytes, or
// all that the reservation holds if that is less.
func (r *Reservation) Add(n int) {
	if r == nil {
		return
	}
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case n < 0:
		r.releaseLocked(int64(-n))
	case !r.closed:
		r.addLocked(int64(n))
	}
}

// Close releases all that the reservation holds and ends its wait, if any. It may be called more than once.
func (r *Reservation) Close() {
	if r == nil {
		return
	}
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.closed = true
	if w := r.waiter; w != nil {
		b.dequeueLocked(w)
		if w.done != nil {
			w.done <- ErrClosed
		}
	}
	r.releaseLocked(r.held + r.overdrawn)
}

func (r *Reservation) isClosedLocked() bool { return r.closed || r.account.client == nil }

func (r *Reservation) tryGrowLocked(n int64) bool {
	b := r.account.budget
	switch {
	case n == 0: // an empty overdraft would never be repaid
	case r.account.pressureLocked(n) == None:
		r.addLocked(n)
	case b.mu.overdraft[r.stage].request == r.request:
		r.overdrawLocked(n)
	default:
		b.denyLocked(r.account)
		return false
	}
	return true
}

func (r *Reservation) addLocked(n int64) {
	r.held += n
	r.account.addLocked(r.purpose, n)
}

func (r *Reservation) overdrawLocked(n int64) {
	o := &r.account.budget.mu.overdraft[r.stage]
	o.request = r.request
	if r.overdrawn == 0 {
		o.parts = append(o.parts, r)
	}
	r.overdrawn += n
	r.account.byPurpose[r.purpose].Add(n)
}

// releaseLocked releases up to n bytes. The overdrawn bytes go first, so that the next request gets its turn.
func (r *Reservation) releaseLocked(n int64) {
	repaid := min(n, r.overdrawn)
	r.repayLocked(repaid)
	if rest := min(n-repaid, r.held); rest > 0 {
		r.addLocked(-rest)
	}
}

// repayLocked releases n overdrawn bytes.
func (r *Reservation) repayLocked(n int64) {
	b := r.account.budget
	r.overdrawn -= n
	r.account.byPurpose[r.purpose].Add(-n)
	o := &b.mu.overdraft[r.stage]
	if r.overdrawn > 0 || o.request != r.request {
		return
	}
	o.parts = slices.DeleteFunc(o.parts, func(part *Reservation) bool { return part == r })
	if len(o.parts) == 0 {
		o.request = nil
		b.signal()
	}
}

// settleOverdraftLocked turns overdrawn bytes into ordinary charges if they fit into the budget by now, or if their
// time is up. Otherwise a request that runs for long would keep the turn although it no longer needs it.
func (b *Budget) settleOverdraftLocked(s stage, now time.Time) {
	for _, r := range slices.Clone(b.mu.overdraft[s].parts) {
		n := r.overdrawn
		expired := !r.settleAt.IsZero() && !now.Before(r.settleAt)
		if expired || r.account.pressureLocked(n) == None {
			r.repayLocked(n)
			r.addLocked(n)
		}
	}
}

func (b *Budget) enqueueLocked(w *waiter) {
	r := w.reservation
	if r.waiter != nil {
		panic("memory: two goroutines wait for one reservation")
	}
	b.mu.tickets++
	w.ticket = b.mu.tickets
	w.element = r.account.waiters[r.stage].PushBack(w)
	if r.stage == arriving && r.held > 0 { // it frees what it holds only by finishing, so it goes before new requests
		r.account.waiters[r.stage].MoveToFront(w.element)
	}
	r.waiter = w
	b.mu.waiting[r.account] = struct{}{}
	b.mu.counts.Waits++
	b.signal()
}

func (b *Budget) dequeueLocked(w *waiter) {
	a := w.reservation.account
	a.waiters[w.reservation.stage].Remove(w.element)
	w.reservation.waiter = nil
	if a.waitingLocked() == 0 {
		delete(b.mu.waiting, a)
	}
}
