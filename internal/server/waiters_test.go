package server

import (
	"errors"
	"sync"
	"testing"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/consensus/replica"
	"keelson/internal/state"
)

// add adds a new waiter to the table.
func (w *waiters) add(id uint64) *waiter {
	wt := w.new()
	wt.id = id
	w.put(wt)
	return wt
}

func TestWaiters(t *testing.T) {
	ws := newWaiters(nil)
	w := ws.add(7)
	if !ws.has(7) || ws.has(7+64) {
		t.Fatalf("has(7) = %v and has(7+64) = %v, want true and false", ws.has(7), ws.has(7+64))
	}
	if got := ws.take(7); got != w || ws.has(7) || ws.take(7) != nil {
		t.Fatal("take(7) did not return and remove the waiter exactly once")
	}
	w.done <- outcome{res: &state.Result{Index: 3}} // must not block
	if out := <-w.done; out.res.Index != 3 {
		t.Fatalf("index of the delivered result = %d, want 3", out.res.Index)
	}
	// Raft does not copy the proposal, so its memory may still be read.
	ws.reuse(w)
	for id := range uint64(100) {
		if ws.add(1000+id) == w {
			t.Fatal("add reused a waiter that the replica may still refer to")
		}
	}
}

func TestWaitersConcurrent(t *testing.T) {
	ws := newWaiters(nil)
	var wg sync.WaitGroup
	for g := range uint64(8) {
		wg.Go(func() {
			for i := range uint64(500) {
				id := g<<32 | i
				w := ws.add(id)
				go func() { ws.take(id).done <- outcome{res: &state.Result{ID: id}} }()
				if out := <-w.done; out.res.ID != id {
					t.Errorf("got the response for %d, want %d", out.res.ID, id)
				}
				ws.reuse(w)
			}
		})
	}
	wg.Wait()
}

// TestIDs checks that the IDs have the same format as etcd's.
func TestIDs(t *testing.T) {
	g := newIDs(0xddd67b312462fd7b, time.UnixMilli(0x19_a202cbbb71&(1<<40-1)))
	if id := g.next(); id != 0xfd7ba202cbbb7101 {
		t.Fatalf("first ID = %x, want fd7ba202cbbb7101", id)
	}
	seen := map[uint64]bool{}
	for range 1000 {
		id := g.next()
		if seen[id] || id>>48 != 0xfd7b {
			t.Fatalf("ID %x is a duplicate or has the wrong member prefix", id)
		}
		seen[id] = true
	}
	g.suffix.Store(1<<48 - 1)
	if id := g.next(); id>>48 != 0xfd7b {
		t.Fatalf("ID after the time bits overflowed = %x, want member prefix fd7b", id)
	}
}

func TestProposalErrors(t *testing.T) {
	for in, want := range map[error]error{
		replica.ErrBusy:    errs.ErrRequestTooManyRequests,
		replica.ErrDropped: errs.ErrProposalDropped,
		replica.ErrStopped: errs.ErrStopped,
	} {
		if got := proposalError(in); !errors.Is(got, want) {
			t.Errorf("%v became %v, want %v", in, got, want)
		}
	}
}
