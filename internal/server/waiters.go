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

// outcome is the result for a waiter: an error, an encoded response, or the result of the machine
// if the request is not hot.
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

// waiter waits for the outcome of one request: a goroutine that receives from done, or to
// gets the answer of an asynchronous request (async.go).
type waiter struct {
	id    uint64
	kind  wire.Kind
	start time.Time
	from  admission.Origin
	prop  replica.Proposal
	read  *read // in place of prop
	to    Completion
	done  chan outcome // one place: answering never blocks
	// cancel ends the making of the answer, if that is under way; guarded by the shard.
	cancel context.CancelFunc

	// For writes, see admission.go.
	rep    *replica.Replica
	ticket admission.Ticket
	key    []byte // the first one, in prop.Data
}

// waiters finds the waiter of an entry. It is split so that thousands of requests do not
// meet at one lock.
type waiters struct {
	shards [64]struct {
		sync.Mutex
		m map[uint64]*waiter
	}
	pool sync.Pool
	// refused is called when a proposal is refused, with the ID of its waiter.
	refused func(id uint64, err error)
}

// keepWaiterBytes is how large a request may be whose memory is used again.
const keepWaiterBytes = 4 << 10

func newWaiters(refused func(id uint64, err error)) *waiters {
	w := &waiters{refused: refused}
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
	wt.prop.Refused = func(err error) { w.refused(wt.id, err) }
	return wt
}

// reuse takes back a waiter whose entry was applied and whose outcome has arrived. The
// replica may need the proposal until raft has copied the entry; then it is not used again.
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

// takeAsync takes out the waiters of asynchronous requests from before a moment.
func (w *waiters) takeAsync(before time.Time) (late []*waiter) {
	for i := range w.shards {
		s := &w.shards[i]
		s.Lock()
		for id, wt := range s.m {
			if wt.to != nil && wt.start.Before(before) {
				delete(s.m, id)
				wt.stopMaking()
				late = append(late, wt)
			}
		}
		s.Unlock()
	}
	return late
}

// has reports whether the ID has a waiter.
func (w *waiters) has(id uint64) bool { return w.find(id) != nil }

// find returns the waiter of an ID, or nil. It stays in the table.
func (w *waiters) find(id uint64) *waiter {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	wt := s.m[id]
	s.Unlock()
	return wt
}

// take removes and returns the waiter of an ID, nil if there is none. The caller must answer
// it. If its answer is being read, that ends.
func (w *waiters) take(id uint64) *waiter {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	wt := s.m[id]
	delete(s.m, id)
	if wt != nil {
		wt.stopMaking()
	}
	s.Unlock()
	return wt
}

// making registers cancel, which ends the reading of an answer, and returns the client that
// waits for it. ok is false if the ID has no waiter any more.
func (w *waiters) making(id uint64, cancel context.CancelFunc) (from admission.Origin, ok bool) {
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

// made delivers an answer to a goroutine that waits. For an asynchronous request it returns
// the waiter, which the caller must answer. Without a waiter the answer is dropped.
func (w *waiters) made(id uint64, out outcome) (async *waiter) {
	s := &w.shards[id%uint64(len(w.shards))]
	s.Lock()
	defer s.Unlock()
	wt := s.m[id]
	delete(s.m, id)
	if wt == nil {
		out.drop()
		return nil
	}
	wt.stopMaking()
	if wt.to == nil {
		wt.done <- out // under the lock, so that giveUp finds it
		return nil
	}
	return wt
}

func (w *waiter) stopMaking() {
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
