package watch

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/memory"
)

const mib = 1 << 20

// held returns how much all accounts hold together.
func (h *harness) held() (bytes int64) {
	h.settle()
	for _, n := range h.hub.cfg.Memory.Stats().ByPurpose {
		bytes += n
	}
	return bytes
}

// pass lets the given time pass in steps of retryInterval.
func (h *harness) pass(d time.Duration) {
	for range d / retryInterval {
		h.settle()
		h.clock.Advance(retryInterval)
	}
	h.settle()
}

// watch opens a stream with one watcher and takes the response to the create request.
func (h *harness) watch(a *memory.Account, req CreateRequest) *Stream {
	s := h.hub.NewStream(a)
	s.Create(req)
	takeQueued(h.t, s, 1)
	return s
}

// hog makes another client hold the given number of bytes, and returns a function that releases them.
func (h *harness) hog(bytes int) (release func()) {
	a := h.hub.cfg.Memory.Open("hog", 0, nil)
	a.Add(memory.Responses, bytes)
	return a.Close
}

// closer is a memory.Owner whose only stream is always stalled.
type closer struct {
	stream         *Stream
	reset, evicted bool
}

func (c *closer) ResetStalled(time.Duration) bool {
	c.reset = true
	c.stream.Close()
	return true
}

func (c *closer) Evict() { c.evicted = true }

// TestSharedEventCountsOnce checks that a thousand readers of a large event stay synced on a small budget, even
// if memory is short, and that the one who does not read ends up paying for the event.
func TestSharedEventCountsOnce(t *testing.T) {
	for name, hogged := range map[string]int{"idle": 0, "short": 21 * mib} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, Config{}, 32*mib, func(h *harness) {
				h.hog(hogged)
				var streams []*Stream
				for i := range 4 {
					h.account(fmt.Sprint(i), nil)
				}
				for len(streams) < 1000 {
					streams = append(streams, h.watch(h.accounts[len(streams)%4], CreateRequest{KeyRange: single("k")}))
				}
				before := h.held()
				h.write(put("k", strings.Repeat("v", mib)))
				h.pass(2 * billInterval)
				if grown := h.held() - before; grown < mib || grown > mib+mib/4 {
					t.Errorf("the event is charged %d bytes, want about %d", grown, mib)
				}
				if st := h.hub.Stats(); st.SlowWatchers != 0 || st.PendingEvents != 1000 {
					t.Fatalf("Stats() = %+v, want 1000 pending events and no slow watchers", st)
				}
				last := streams[999].account
				shared := last.Held()
				for _, s := range streams[:999] {
					h.events(s)
				}
				if grown := h.held() - before; grown < mib {
					t.Errorf("%d bytes are charged while one stream holds the event, want at least %d", grown, mib)
				}
				h.pass(2 * billInterval)
				if alone := last.Held(); alone < mib || alone-shared < mib/2 {
					t.Errorf("the last reader's account went from %d to %d bytes, want it to pay for the event",
						shared, alone)
				}
				h.events(streams[999])
				if grown := h.held() - before; grown > 2*poolStep {
					t.Errorf("%d bytes are still charged after all streams have read the event", grown)
				}
			})
		})
	}
}

// TestSmallClientsSplitLargeEvent checks that connections none of which could pay for an event get one copy of it
// together while memory is short, both live and from history.
func TestSmallClientsSplitLargeEvent(t *testing.T) {
	const many = 500
	for name, live := range map[string]bool{"live": true, "history": false} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, Config{Workers: 1}, 32*mib, func(h *harness) {
				h.hog(13 * mib)
				for range many {
					h.watch(h.account("fleet", nil), CreateRequest{KeyRange: single("k")})
				}
				defer h.hub.cfg.Memory.Open("fleet", 4*mib, nil).Close() // takes the client beyond its share
				if h.accounts[0].Fits(mib) {
					t.Fatal("one connection can pay for the event, so the test checks nothing")
				}
				batch := h.store.apply(put("k", strings.Repeat("v", mib)))
				if !live {
					batch.Events = nil
				}
				h.hub.Publish(batch)
				h.settle()
				if st := h.hub.Stats(); st.SlowWatchers != 0 || st.PendingEvents != many || st.PendingBytes > 2*mib {
					t.Errorf("Stats() = %+v, want one copy of the event queued for %d synced watchers", st, many)
				}
			})
		})
	}
}

// TestUnreadEventsStayWithinBudget checks that many streams that do not read cannot take the memory that other clients
// are promised, that a reader is served meanwhile, and that nothing is lost when they continue.
func TestUnreadEventsStayWithinBudget(t *testing.T) {
	const total, paused, rounds = 4 * mib, 100, 3
	withBudget(t, Config{}, total, func(h *harness) {
		lazy := h.account("lazy", nil)
		var streams []*Stream
		for i := range paused {
			streams = append(streams, h.watch(lazy, CreateRequest{KeyRange: single(fmt.Sprint(i)), PrevKV: true}))
		}
		reader := h.watch(h.account("reader", nil), CreateRequest{KeyRange: single("r")})
		for range rounds {
			for i := range paused {
				h.write(put(fmt.Sprint(i), strings.Repeat("v", 50_000)))
				h.settle()
			}
			h.write(put("r", strings.Repeat("v", 50_000)))
			if n := h.events(reader); n != 1 {
				t.Fatalf("the reader got %d events, want 1", n)
			}
			h.pass(2 * billInterval)
			if held, pinned := h.held(), h.hub.Stats().PendingBytes; held < pinned || held > total*3/4 {
				t.Fatalf("%d bytes are charged for %d bytes of events, want all of them and at most %d",
					held, pinned, total*3/4)
			}
		}
		if held := lazy.Held(); held < total/2 {
			t.Errorf("the client that does not read is charged %d bytes, want at least %d", held, total/2)
		}
		got := make([]int, paused)
		for range paused * rounds {
			for i, s := range streams {
				if got[i] < rounds {
					got[i] += h.events(s)
				}
			}
		}
		for i, n := range got {
			if n != rounds {
				t.Errorf("stream %d got %d events, want %d", i, n, rounds)
			}
		}
	})
}

// TestQueueSlotsAreCharged checks that tiny shared events cannot fill memory through the queues that refer to them.
func TestQueueSlotsAreCharged(t *testing.T) {
	const total, watchers, writes = 2 * mib, 20, 400
	withBudget(t, Config{}, total, func(h *harness) {
		a := h.account("lazy", nil)
		var streams []*Stream
		for range 20 {
			s := h.hub.NewStream(a)
			for range watchers {
				s.Create(CreateRequest{KeyRange: single("k")})
			}
			streams = append(streams, s)
		}
		for range writes {
			h.write(put("k", ""))
			h.settle()
		}
		var slots int64
		for _, s := range streams {
			slots += int64(s.queue.cap() * responseBytes)
		}
		if held := h.held(); slots > held || held > total*3/4 {
			t.Errorf("the queues use %d bytes and %d are charged, want all of them and at most %d",
				slots, held, total*3/4)
		}
		for _, s := range streams[1:] {
			s.Close()
		}
		if n := h.events(streams[0]); n != watchers*writes {
			t.Errorf("got %d events, want %d", n, watchers*writes)
		}
	})
}

// writeHuge writes 100 values of the given total size, and returns the batch that deletes them in one revision.
func (h *harness) writeHuge(bytes int) base.Batch {
	var deletes []change
	for i := range 100 {
		key := fmt.Sprint("k", i)
		h.write(put(key, strings.Repeat("v", bytes/100)))
		deletes = append(deletes, del(key))
	}
	h.settle()
	return h.store.apply(deletes...)
}

// TestRevisionLargerThanBudget checks that previous values that exceed the whole budget reach one stream at a time,
// that they stay charged until they are sent, and that the others hold nothing while they wait.
func TestRevisionLargerThanBudget(t *testing.T) {
	const total, size = 2 * mib, 5 * mib
	withBudget(t, Config{}, total, func(h *harness) {
		huge := h.writeHuge(size)
		req := CreateRequest{KeyRange: prefix("k"), PrevKV: true, StartRev: huge.Revision}
		waiting := map[*Stream]bool{}
		for i := range 3 {
			waiting[h.watch(h.account(fmt.Sprint(i), nil), req)] = true
		}
		small := h.watch(h.account("small", nil), CreateRequest{KeyRange: single("k7"), StartRev: huge.Revision})
		h.hub.Publish(huge)
		if n := h.events(small); n != 1 {
			t.Errorf("a watcher of one key got %d events, want 1", n)
		}
		for len(waiting) > 0 {
			if held := h.held(); held < size-size/100 || held > size+total/4 {
				t.Fatalf("%d bytes are charged with %d streams to go, want one response of %d", held, len(waiting), size)
			}
			for s := range waiting {
				if s.account.Held() < total {
					continue
				}
				if r, err := nextNow(s); err != nil || len(r.Events) != 100 {
					t.Fatalf("got %d events and error %v, want 100 events", len(r.Events), err)
				}
				if held := s.account.Held(); held < total {
					t.Errorf("%d bytes are charged while the response is being sent, want all of it", held)
				}
				h.events(s)
				delete(waiting, s)
				break
			}
		}
	})
}

// TestLargeRevisionIsNotBuffered checks that the matcher and a pass stop keeping a revision for which there is
// no memory.
func TestLargeRevisionIsNotBuffered(t *testing.T) {
	const total = 2 * mib
	withBudget(t, Config{}, total, func(h *harness) {
		huge := h.writeHuge(20 * mib)
		overdraft := h.hub.cfg.Memory.Open("other", 0, nil).Reserve(memory.Responses)
		if err := overdraft.Grow(h.t.Context(), 2*total); err != nil {
			t.Fatal(err)
		}
		h.watch(h.account("a", nil), CreateRequest{KeyRange: prefix("k"), PrevKV: true, StartRev: huge.Revision})
		var before, peak uint64
		heap := func() uint64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			return m.HeapAlloc
		}
		reads := 0
		measured := func() SourceView {
			return spyView{h.store.Acquire(), func() {
				reads++
				if reads%20 == 0 {
					peak = max(peak, heap())
				}
			}}
		}
		h.hub.mu.Lock()
		h.hub.cfg.Source, h.hub.round.prevs.source = measured, measured
		h.hub.mu.Unlock()
		before = heap()
		h.hub.Publish(huge)
		h.settle()
		if reads < 100 || peak > before+total {
			t.Errorf("the heap grew from %d to %d bytes in %d reads, want less than %d more in at least 100",
				before, peak, reads, total)
		}
	})
}

// spyView calls a function for each previous value that is read.
type spyView struct {
	SourceView
	read func()
}

func (v spyView) KVAt(rev base.Revision) ([]byte, bool, error) {
	v.read()
	return v.SourceView.KVAt(rev)
}

// TestStalledOverdraftIsReset checks that the budget finds a stream that does not read its large response once another
// client waits, and not before.
func TestStalledOverdraftIsReset(t *testing.T) {
	withBudget(t, Config{}, 2*mib, func(h *harness) {
		huge := h.writeHuge(3 * mib)
		h.hub.Publish(huge)
		req := CreateRequest{KeyRange: prefix("k"), PrevKV: true, StartRev: huge.Revision}
		stalled := &closer{}
		stalled.stream = h.watch(h.account("stalled", stalled), req)
		h.pass(time.Minute)
		if stalled.reset {
			t.Error("the stream was reset although nobody needed its memory")
		}
		reader := h.watch(h.account("reader", nil), req)
		h.pass(time.Second)
		if n := h.events(reader); n != 100 || !stalled.reset || stalled.evicted {
			t.Errorf("the reader got %d events and the stalled client is %+v; want 100 events and a reset", n, *stalled)
		}
	})
}

// TestStarvedWatcherEnds checks that a watcher that ends while it waits for memory gives up its place, and that
// the other watchers of its stream continue.
func TestStarvedWatcherEnds(t *testing.T) {
	for name, end := range map[string]func(h *harness, s *Stream, rev int64){
		"canceled":  func(_ *harness, s *Stream, _ int64) { s.Cancel(0) },
		"compacted": func(h *harness, _ *Stream, rev int64) { h.compact(rev) },
	} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, Config{}, 2*mib, func(h *harness) {
				huge := h.writeHuge(3 * mib)
				h.hub.Publish(huge)
				later := h.write(put("z", "v"))
				req := CreateRequest{KeyRange: prefix("k"), PrevKV: true, StartRev: huge.Revision}
				h.watch(h.account("first", nil), req)
				h.settle()
				s := h.watch(h.account("second", nil), req)
				h.settle()
				s.Create(CreateRequest{KeyRange: single("z"), StartRev: later})
				if n, waiting := h.events(s), h.hub.cfg.Memory.Stats().Waiting; n != 0 || waiting != 1 {
					t.Fatalf("got %d events with %d requests waiting, want 0 and 1", n, waiting)
				}
				end(h, s, later)
				if n, waiting := h.events(s), h.hub.cfg.Memory.Stats().Waiting; n != 1 || waiting != 0 {
					t.Errorf("afterwards got %d events with %d requests waiting, want 1 and 0", n, waiting)
				}
			})
		})
	}
}

// TestInboxShrinksWithBudget checks that a matcher that is behind holds a small part of the budget, and pays for it.
func TestInboxShrinksWithBudget(t *testing.T) {
	const total = 32 * mib
	h := newIdleHub()
	defer h.Close()
	h.cfg.Memory.SetTotal(total)
	h.NewStream(nil).Create(CreateRequest{KeyRange: single("k")})
	for rev := range int64(100) {
		h.Publish(oneEvent(2+rev, "k", make([]byte, 100_000)))
	}
	if inbox, held := h.Stats().InboxBytes, h.account.Held(); inbox > total/16 || held < inbox-poolStep {
		t.Errorf("the inbox holds %d bytes and is charged %d, want at most %d and all of them", inbox, held, total/16)
	}
}

// TestCanceledWatchersAreForgotten checks that creating and canceling watchers leaves neither charges nor
// watchers behind.
func TestCanceledWatchersAreForgotten(t *testing.T) {
	withBudget(t, Config{}, 32*mib, func(h *harness) {
		a := h.account("a", nil)
		s := h.hub.NewStream(a)
		for id := range int64(100) {
			s.Create(CreateRequest{KeyRange: single(strings.Repeat("k", 1000)), ProgressNotify: true})
			s.Cancel(id)
		}
		h.drain(s)
		if held := a.Held(); held != streamBytes {
			t.Errorf("the stream is charged %d bytes, want %d", held, streamBytes)
		}
		if n := len(s.notifiers) + len(s.ahead); n > 4 {
			t.Errorf("the stream retains %d watchers, want at most 4", n)
		}
	})
}

// TestFixedCosts compares what streams and watchers are charged with what they take from the heap.
func TestFixedCosts(t *testing.T) {
	const many = 20_000
	for name, perStream := range map[string]int{"watchers": many, "streams": 1} {
		h := newIdleHub()
		a := h.cfg.Memory.Open("a", 0, nil)
		l := NewReadyList()
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for i := 0; i < many; {
			s := h.NewServedStream(l, nil, a)
			for range perStream {
				s.Create(CreateRequest{KeyRange: prefix(fmt.Sprint("/pods/", i)), ProgressNotify: true})
				i++
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		used, charged := int64(after.HeapAlloc-before.HeapAlloc)/many, a.Held()/many
		if least := int64(memory.Resident(int(used))); charged < least || charged > 2*used {
			t.Errorf("%s: each uses %d bytes and is charged %d, want between half and twice as much",
				name, used, charged)
		}
		h.Close()
	}
}
