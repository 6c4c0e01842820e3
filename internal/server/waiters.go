package server

import (
	"context"
	"sync"
	"time"

	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/state"
)

// outcome is what a waiter receives: an error, an encoded response, or the state machine's result for requests
// that are not on the hot path.
type outcome struct {
	err   error
	frame *wire.Frame
	msg   []byte       // the response of an asynchronous request, if it is small
	src   *rangeSource // the response, if it is large
	res   *state.Result
	at    span // when the entry was applied; zero if it was not
}

// drop releases an outcome that is not delivered.
func (o *outcome) drop() {
	if o.frame != nil {
		o.frame.Free()
	}
	if o.src != nil {
		o.src.Close()
	}
}

// waiter represents a request that waits for its outcome. A blocking request receives the outcome from the done
// channel; an asynchronous request receives it through the Completion in the "to" field (see async.go).
type waiter struct {
	id    uint64
	kind  wire.Kind
	start time.Time
	from  admission.Origin
	prop  replica.Proposal
	read  *read // set instead of prop for an asynchronous read
	to    Completion
	done  chan outcome // buffered (1), so that responding never blocks
	// cancel aborts the reading of a deferred response, if one is in progress. It is guarded by the shard's lock.
	cancel context.CancelFunc

	// For writes, see admission.go.
	rep    *replica.Replica
	ticket admission.Ticket
	key    []byte // the request's first key; points into prop.Data
}

// waiters maps request IDs to their waiters. It is sharded so that thousands of requests do not contend for
// one lock.
type waiters struct {
	shards [64]struct {
		sync.Mutex
		m map[uint64]*waiter
	}
	pool sync.Pool
	// refused is called with the waiter's ID when a proposal is rejected.
	rejected func(id uint64, err error)
}

// keepWaiterBytes is the size of the largest request buffer that a pooled waiter keeps.
const keepWaiterBytes = 4 << 10

func newWaiters(rejected func(id uint64, err error)) *waiters {
	w := &waiters{rejected: rejected}
	for i := range w.shards {
		w.shards[i].m = make(map[uint64]*waiter)
	}
	return w
}

// new returns a waiter that is not in the table yet.
func (w *waiters) new() *waiter {
	if wt, ok := w.pool.Get().(*waiter); ok {
		return wt
	}
	wt := &waiter{done: make(chan outcome, 1)}
	wt.prop.Rejected = func(err error) { w.rejected(wt.id, err) }
	return wt
}

// reuse returns a waiter to the pool after its entry was applied and its outcome has arrived. It skips the
// waiter if raft has not copied the entry yet, because the replica may still need the proposal.
func (w *waiters) reuse(wt *waiter) {
	if wt.read != nil || !wt.prop.Copied() {
		return
	}
	data := wt.prop.Data[:0]
	if cap(data) > keepWaiterBytes {
		data = nil
	}
	wt.prop.Reset()
	wt.prop.Data, wt.to, wt.from = data, nil, admission.Origin{}
	wt.ticket, wt.key = admission.Ticket{}, nil
	w.pool.Put(wt)
}

// put adds a waiter to the table.
func (w *waiters) put(wt *waiter) {
	s := &w.shards[wt.id%uint64(len(w.shards))]
	s.Lock()
	s.m[wt.id] = wt
	s.Unlock()
}

// takeAsync removes and returns the waiters of asynchronous requests that started before the given time.
func (w *waiters) takeAsync(before time.Time) (late []*waiter) {
	for i := range w.shards {
		s := &w.shards[i]
		s.Lock()
		for id, wt := range s.m {
			if wt.to != nil && wt.start.Before(before) {
				delete(s.m, id)
				wt.cancelRead()
				late = append(late, wt)
			}
		}
		s.Unlock()
	}
	return late
}

// has reports whether the ID has a waiter.
func (w *waiters) has(id uint64) bool { return w.find(id) != nil }

// find returns the waiter with the given ID, or nil if there is none. The waiter stays in the table.
func (w *waiters) find(id uint64) *waiter {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	wt := s.m[id]
	s.Unlock()
	return wt
}

// take removes and returns the waiter for id, or nil if there is none. It cancels any deferred response that
// is being read. The caller must respond to the waiter.
func (w *waiters) take(id uint64) *waiter {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	wt := s.m[id]
	delete(s.m, id)
	if wt != nil {
		wt.cancelRead()
	}
	s.Unlock()
	return wt
}

// setCancel registers the function that aborts the reading of a deferred response, and returns the waiting
// client. ok is false if id no longer has a waiter.
func (w *waiters) setCancel(id uint64, cancel context.CancelFunc) (from admission.Origin, ok bool) {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	if wt == nil {
		return from, false
	}
	wt.cancel = cancel
	return wt.from, true
}

// deliver passes an outcome to the goroutine that waits for it. For an asynchronous request it returns the
// waiter instead, and the caller must respond. If there is no waiter, the outcome is dropped.
func (w *waiters) deliver(id uint64, out outcome) (async *waiter) {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	delete(s.m, id)
	if wt == nil {
		out.drop()
		return nil
	}
	wt.cancelRead()
	if wt.to == nil {
		wt.done <- out // under the lock, so that giveUp finds it
		return nil
	}
	return wt
}

func (w *waiter) cancelRead() {
	if w.cancel != nil {
		w.cancel()
		w.cancel = nil
	}
}

// giveUp removes a waiter and drops its outcome. The waiter is not used again.
func (w *waiters) giveUp(wt *waiter) {
	if w.take(wt.id) != nil {
		return
	}
	select {
	case out := <-wt.done:
		out.drop()
	default:
	}
}
