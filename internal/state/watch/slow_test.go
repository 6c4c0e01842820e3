package watch

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"keelson/internal/base"
)

// receive drains the stream and checks that the watcher with the given ID saw exactly the
// revisions [from, to], each once and in order.
func (h *harness) receive(s *Stream, id, from, to int64) {
	h.t.Helper()
	next := from
	for _, r := range h.drainResponses(s) {
		if r.WatchID != id {
			continue
		}
		for _, raw := range r.Events {
			if rev := decodeEvent(h.t, raw).Kv.ModRevision; rev != next {
				h.t.Fatalf("got revision %d, want %d", rev, next)
			}
			next++
		}
	}
	if next != to+1 {
		h.t.Errorf("received up to revision %d, wanted %d", next-1, to)
	}
}

// TestSlowWatcher checks that a watcher that does not read is parked when it reaches its limit, costs nothing
// more as the store advances, and later resumes where it left off.
func TestSlowWatcher(t *testing.T) {
	inBubble(t, Config{WatcherBytes: 4 << 10}, func(h *harness) {
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k")})
		fast := h.hub.NewStream(nil)
		fast.Create(CreateRequest{KeyRange: single("k")})
		h.drain(fast)
		for i := range 1000 {
			h.write(put("k", strings.Repeat("v", 100)))
			if i%10 == 9 {
				h.receive(fast, 0, int64(i-7), int64(i+2))
			}
		}
		h.settle()
		if st := h.hub.Stats(); st.PendingBytes > 7<<10 || st.SlowWatchers != 1 {
			t.Errorf("Stats() with a slow reader = %+v, want one slow watcher and at most 7 KiB pending", st)
		}
		h.receive(s, 0, 2, 1001)
		h.write(put("k", "live again"))
		h.expect(s, "0@1002: k=live again/1002")
		h.expect(fast, "0@1002: k=live again/1002")
		if st := h.hub.Stats(); st.SlowWatchers != 0 {
			t.Errorf("Stats() after catching up = %+v, want no slow watchers", st)
		}
	})
}

// TestSlowStream checks that a stream's limit applies to all of its watchers together, and that every watcher
// resumes once the stream drains.
func TestSlowStream(t *testing.T) {
	inBubble(t, Config{StreamBytes: 8 << 10}, func(h *harness) {
		s := h.hub.NewStream(nil)
		for i := range 50 {
			s.Create(CreateRequest{KeyRange: prefix(fmt.Sprintf("k%02d", i))})
		}
		for range 20 {
			for i := range 50 {
				h.write(put(fmt.Sprintf("k%02d/x", i), strings.Repeat("v", 100)))
			}
		}
		h.settle()
		if st := h.hub.Stats(); st.PendingBytes > 14<<10 {
			t.Errorf("Stats() with an unread stream = %+v, want at most 14 KiB pending", st)
		}
		next := make(map[int64]int64)
		for _, r := range h.drainResponses(s) {
			for _, raw := range r.Events {
				rev := decodeEvent(t, raw).Kv.ModRevision
				if want := 2 + r.WatchID + 50*next[r.WatchID]; rev != want {
					t.Fatalf("watcher %d got revision %d, want %d", r.WatchID, rev, want)
				}
				next[r.WatchID]++
			}
		}
		for id := range int64(50) {
			if next[id] != 20 {
				t.Errorf("watcher %d got %d events, want 20", id, next[id])
			}
		}
	})
}

// TestInboxOverflow checks that batches that the matcher does not reach in time are dropped, and that the
// affected watchers read them from history.
func TestInboxOverflow(t *testing.T) {
	inBubble(t, Config{InboxBytes: 2 << 10}, func(h *harness) {
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k")})
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 150})
		h.write(put("k", "first"))
		h.settle()
		h.hub.mu.Lock() // block the matcher
		for range 200 {
			h.write(put("k", strings.Repeat("v", 100)))
		}
		if n := h.hub.inbox.queuedBytes(); n > 2<<10 {
			t.Errorf("the inbox holds %d bytes, want at most 2 KiB", n)
		}
		h.hub.mu.Unlock()
		byID := map[int64][]int64{}
		for _, r := range h.drainResponses(s) {
			for _, raw := range r.Events {
				byID[r.WatchID] = append(byID[r.WatchID], decodeEvent(t, raw).Kv.ModRevision)
			}
		}
		for id, from := range map[int64]int64{0: 2, 1: 150} {
			if got := byID[id]; len(got) != int(202-from+1) || got[0] != from || got[len(got)-1] != 202 {
				t.Errorf("watcher %d got revisions %v, want %d through 202", id, got, from)
			}
		}
	})
}

// A snapshot replaces the store: the revision jumps without events.
func TestStoreReplaced(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k")})
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 30})
		h.write(put("k", "a"))
		h.expect(s, "0@1: created", "1@1: created", "0@2: k=a/2")
		for range 8 {
			h.store.apply(put("k", "b"))
		}
		h.hub.Publish(base.Batch{Revision: 10})
		h.receive(s, 0, 3, 10)
		h.write(put("k", "c"))
		h.expect(s, "0@11: k=c/11")
		// Install another snapshot, which has no history below revision 25.
		for range 20 {
			h.store.apply(put("k", "d"))
		}
		h.store.compact(25)
		h.hub.Publish(base.Batch{Revision: 31})
		h.expect(s, "0@0: canceled compact=25", "1@31: k=d/30 k=d/31")
	})
}

func TestCompactionHitsOnlyTheSlow(t *testing.T) {
	inBubble(t, Config{WatcherBytes: 1 << 10}, func(h *harness) {
		slow, fast := h.hub.NewStream(nil), h.hub.NewStream(nil)
		slow.Create(CreateRequest{KeyRange: single("k")})
		fast.Create(CreateRequest{KeyRange: single("k")})
		h.drain(fast)
		for i := range 100 {
			h.write(put("k", strings.Repeat("v", 100)))
			h.receive(fast, 0, int64(i+2), int64(i+2))
		}
		h.compact(3) // the events are already queued, so none is lost
		h.settle()
		if st := h.hub.Stats(); st.Watchers != 2 {
			t.Errorf("Stats = %+v, want 2 watchers", st)
		}
		h.compact(101)
		got := h.drain(slow)
		if last := got[len(got)-1]; last != "0@0: canceled compact=101" {
			t.Errorf("last response = %q, want \"0@0: canceled compact=101\"", last)
		}
		for i, line := range got[1 : len(got)-1] {
			if want := fmt.Sprintf("0@%d: k=", i+2); !strings.HasPrefix(line, want) {
				t.Errorf("got %.20s, wanted %s", line, want)
			}
		}
		h.write(put("k", "x"))
		h.expect(fast, "0@102: k=x/102")
		h.expect(slow)
	})
}

// TestHandOverUnderWrites publishes more events each time a worker reads an event from history, and checks
// that the watcher receives every event exactly once.
func TestHandOverUnderWrites(t *testing.T) {
	for _, burst := range []int{1, 3, gapRevisions + 5} {
		t.Run(fmt.Sprint(burst), func(t *testing.T) {
			inBubble(t, Config{}, func(h *harness) {
				for range 20 {
					h.write(put("k", "old"))
				}
				h.settle()
				left := 2000
				h.store.onScan = func(int64) {
					for i := 0; i < burst && left > 0; i++ {
						left--
						h.write(put("k", "new"))
					}
				}
				s := h.hub.NewStream(nil)
				s.Create(CreateRequest{KeyRange: single("k"), StartRev: 5})
				h.settle()
				h.receive(s, 0, 5, h.store.current())
				h.store.onScan = nil
				h.write(put("k", "live"))
				last := h.store.current()
				h.expect(s, fmt.Sprintf("0@%d: k=live/%d", last, last))
			})
		})
	}
}

// TestCompactionDuringHandOver compacts history after a pass has scanned it but before the pass closes its gap.
// The events already read must be delivered, and then the watcher must be told that the rest was compacted.
func TestCompactionDuringHandOver(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		for range 3 {
			h.write(put("k", "a")) // 2 to 4
		}
		h.settle()
		var once bool
		h.store.onScan = func(int64) {
			if once {
				return
			}
			once = true
			h.write(put("k", "b")) // 5
			h.write(put("k", "c")) // 6
			h.compact(6)
			for matched := int64(0); matched < 6; { // the matcher passes the worker
				h.hub.mu.Lock()
				matched = h.hub.matched
				h.hub.mu.Unlock()
				runtime.Gosched()
			}
		}
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 2})
		s.Create(CreateRequest{KeyRange: single("k")})
		got := h.drain(s)
		var first []string
		for _, line := range got {
			if strings.HasPrefix(line, "0@") {
				first = append(first, line)
			}
		}
		want := "0@4: created\n0@6: k=a/2 k=a/3 k=a/4\n0@0: canceled compact=6"
		if strings.Join(first, "\n") != want {
			t.Errorf("got\n%s\nwanted\n%s", strings.Join(first, "\n"), want)
		}
	})
}

// TestCancelDuringPass checks that a worker releases everything it holds when its watchers are canceled.
func TestCancelDuringPass(t *testing.T) {
	inBubble(t, Config{Workers: 2}, func(h *harness) {
		for range 10 {
			h.write(put("k", "a"))
		}
		h.settle()
		s, closed := h.hub.NewStream(nil), h.hub.NewStream(nil)
		reading, proceed := make(chan struct{}), make(chan struct{})
		h.store.onScan = func(rev int64) {
			if rev == 6 {
				reading <- struct{}{}
				<-proceed
			}
		}
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 2})
		<-reading
		s.Cancel(0)
		closed.Create(CreateRequest{KeyRange: single("k"), StartRev: 2, WatchID: 7})
		<-reading
		closed.Close()
		close(proceed)
		h.expect(s, "0@11: created", "0@11: canceled")
		if st := h.hub.Stats(); st.PendingBytes != 0 || st.PendingEvents != 0 || st.SlowWatchers != 0 {
			t.Errorf("Stats = %+v, want nothing pending and no slow watchers", st)
		}
	})
}
