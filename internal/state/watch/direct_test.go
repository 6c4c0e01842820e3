package watch

import (
	"slices"
	"strings"
	"testing"

	"keelson/internal/base"
)

// servedList records the revisions that a list's streams receive, and which goroutine took them.
type servedList struct {
	*ReadyList
	borrowed, woken []int64
	during          func() // called by the serving function, if not nil
}

// newServedList opens a stream with one watcher, and starts the goroutine of its list.
func newServedList(h *harness) (*servedList, *Stream) {
	l := &servedList{}
	take := func(ready []*Stream, into *[]int64) {
		for _, s := range ready {
			dst := make([]Response, 10)
			n, _, _ := s.Take(dst, maxInt) // the stream is never closed
			for _, r := range dst[:n] {
				if len(r.Events) > 0 {
					*into = append(*into, r.HeaderRevision)
				}
			}
		}
	}
	l.ReadyList = NewServingList(func(ready []*Stream) {
		take(ready, &l.borrowed)
		if l.during != nil {
			l.during()
		}
	})
	go func() {
		for ready, ok := l.Wait(nil); ok; ready, ok = l.Wait(nil) {
			take(ready, &l.woken)
		}
	}()
	s := h.hub.NewServedStream(l.ReadyList, &owner{}, nil)
	s.Create(CreateRequest{KeyRange: prefix("k"), PrevKV: true})
	h.settle()
	return l, s
}

// TestDeliverDirectly checks that the event of a lone write has been sent when Deliver returns.
func TestDeliverDirectly(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		l, _ := newServedList(h)
		defer l.Close()
		for i := range 3 {
			h.hub.Deliver(h.store.apply(put("k", "v")))
			if len(l.borrowed) != i+1 {
				t.Fatalf("revisions served when Deliver returns = %v, want %d", l.borrowed, i+1)
			}
		}
	})
}

// TestDeliverLeavesWork checks that Deliver leaves a batch to the matcher unless it is quick to deliver. The
// serving function blocks, so a direct delivery would deadlock.
func TestDeliverLeavesWork(t *testing.T) {
	small := func(h *harness) base.Batch { return h.store.apply(put("k", "v")) }
	for name, batch := range map[string]func(*harness) base.Batch{
		"large value": func(h *harness) base.Batch {
			return h.store.apply(put("k", strings.Repeat("v", directBytes)))
		},
		"two revisions": func(h *harness) base.Batch {
			first, second := small(h), small(h)
			return base.Batch{Revision: second.Revision, Events: slices.Concat(first.Events, second.Events)}
		},
		"after a slow match": func(h *harness) base.Batch {
			h.hub.round.prevs.source = func() SourceView {
				h.clock.Advance(2 * slowMatch)
				return h.store.AcquireLocal()
			}
			h.hub.Deliver(small(h))
			h.hub.Deliver(small(h)) // only this event has a previous value
			return small(h)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{}, func(h *harness) {
				l, _ := newServedList(h)
				defer l.Close()
				b := batch(h)
				returned := make(chan struct{})
				l.during = func() { <-returned }
				h.hub.Deliver(b)
				close(returned)
				h.settle()
				if !slices.Contains(l.borrowed, b.Revision) {
					t.Errorf("revisions that the matcher served = %v, want %d among them", l.borrowed, b.Revision)
				}
			})
		})
	}
}

// TestDeliverKeepsOrder checks that a batch does not overtake one that the matcher has not finished, and that the
// list's goroutine does not run while the list is borrowed.
func TestDeliverKeepsOrder(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		l, s := newServedList(h)
		defer l.Close()
		resume := make(chan struct{})
		l.during = func() { <-resume }
		first := h.write(put("k", "1"))
		h.settle()
		h.hub.Deliver(h.store.apply(put("k", "2")))
		s.Create(CreateRequest{KeyRange: prefix("other")})
		h.settle()
		if h.hub.Stats().InboxBytes == 0 {
			t.Error("the inbox is empty while the matcher is busy, want the second batch in it")
		}
		if len(l.streams) != 1 {
			t.Errorf("ready streams while the list is borrowed = %d, want 1", len(l.streams))
		}
		close(resume)
		h.settle()
		if got := slices.Concat(l.borrowed, l.woken); !slices.Equal(got, []int64{first, first + 1}) {
			t.Errorf("revisions = %v, want %d and %d", got, first, first+1)
		}
	})
}
