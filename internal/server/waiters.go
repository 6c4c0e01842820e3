package server

import (
	"context"
	"sync"
	"time"

	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// outcome is what a waiter receives: an error, an encoded response, or the state machine's result for requests
// that are not on the hot path.
type outcome struct {
	err  error
	resp caller.Response
	res  *state.Result
	at   span // when the entry was applied; zero if it was not
}

// waiter represents a proposal that waits for its outcome. A blocking request receives the outcome from the done
// channel; a pending request receives it through the Completion in the "to" field (see pending.go).
type waiter struct {
	id     uint64
	kind   wire.Kind
	start  time.Time
	from   admission.Origin
	memory *memory.Account
	prop   replica.Proposal
	to     caller.Completion
	ctx    context.Context // the context of a blocking request
	done   chan outcome    // buffered (1), so that responding never blocks

	// For a deferred response. These fields are guarded by the shard's lock.
	applied bool
	cancel  context.CancelFunc // aborts the reading of the response, if it is in progress

	// See admission.go.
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
	if !wt.prop.Copied() {
		return
	}
	data := wt.prop.Data[:0]
	if cap(data) > keepWaiterBytes {
		data = nil
	}
	wt.prop.Reset()
	wt.prop.Data, wt.to, wt.from = data, nil, admission.Origin{}
	wt.ctx, wt.memory, wt.applied = nil, nil, false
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

// takePending removes and returns the waiters of pending requests that match. It calls match with a lock held.
func (w *waiters) takePending(match func(*waiter) bool) (taken []*waiter) {
	for i := range w.shards {
		s := &w.shards[i]
		s.Lock()
		for id, wt := range s.m {
			if wt.to != nil && match(wt) {
				delete(s.m, id)
				wt.cancelRead()
				taken = append(taken, wt)
			}
		}
		s.Unlock()
	}
	return taken
}

// has reports whether the ID has a waiter.
func (w *waiters) has(id uint64) bool {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	return s.m[id] != nil
}

// account returns the memory account of the client that waits for id, or nil if there is none.
func (w *waiters) account(id uint64) *memory.Account {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	if wt := s.m[id]; wt != nil {
		return wt.memory
	}
	return nil
}

// markApplied records that only the response of a request is missing, and returns its waiter, or nil if there is none.
// The waiter stays in the table.
func (w *waiters) markApplied(id uint64) *waiter {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	if wt != nil {
		wt.applied = true
	}
	return wt
}

// isApplied reports whether markApplied was called for a waiter.
func (w *waiters) isApplied(wt *waiter) bool {
	s := &w.shards[wt.id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	return wt.applied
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

// beginRead returns the context and the client for reading a deferred response. The context carries the client's
// memory account, and ends when the waiter leaves the table. ok is false if it has left already.
func (w *waiters) beginRead(id uint64) (ctx context.Context, from admission.Origin, ok bool) {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	if wt == nil {
		return nil, from, false
	}
	if wt.ctx != nil {
		// The request may hold memory already, which its context knows. If that context ends, the waiting goroutine
		// chooses the error, because a plain context error would tell the client that the write had no effect.
		ctx = context.WithoutCancel(wt.ctx)
	} else {
		ctx = memory.NewContext(context.Background(), wt.memory)
	}
	ctx, wt.cancel = context.WithCancel(ctx)
	return ctx, wt.from, true
}

// deliver passes an outcome to the goroutine that waits for it. For a pending request it returns the
// waiter instead, and the caller must respond. If there is no waiter, the outcome is dropped.
func (w *waiters) deliver(id uint64, out outcome) (pending *waiter) {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	delete(s.m, id)
	if wt == nil {
		out.resp.Release()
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
		out.resp.Release()
	default:
	}
}
