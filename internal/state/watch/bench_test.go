package watch

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/testing/fakeclock"
)

// benchStore reports a revision but has no history, because benchmarks of live delivery must not need any.
type benchStore struct{ revision int64 }

func (b *benchStore) Acquire() SourceView    { return b }
func (b *benchStore) Revision() int64        { return b.revision }
func (b *benchStore) CompactRevision() int64 { return -1 }
func (b *benchStore) Scan(int64, int64, func(base.Event) bool) error {
	panic("a live watcher fell behind")
}
func (b *benchStore) KVAt(base.Revision) ([]byte, bool, error) { return nil, false, nil }
func (b *benchStore) Release()                                 {}

// newIdleHub returns a hub without goroutines. The caller acts as the matcher.
func newIdleHub() *Hub {
	clk := fakeclock.New(time.Unix(0, 0))
	budget := memory.New(memory.Config{Total: 4 << 30, Clock: clk})
	return NewHub(Config{Source: (&benchStore{revision: 1}).Acquire, Clock: clk, Memory: budget})
}

func oneEvent(rev int64, key string, value []byte) base.Batch {
	return base.Batch{Revision: rev, Events: []base.Event{{Rev: base.Revision{Main: rev}, Key: []byte(key), KV: value}}}
}

var benchValue = []byte(strings.Repeat("v", 512))

// takeQueued empties a stream the way its sender does.
func takeQueued(tb testing.TB, s *Stream, want int) {
	for range want {
		if _, err := s.Next(context.Background()); err != nil {
			tb.Fatal(err)
		}
	}
}

// This benchmark delivers one event to many watchers. It covers matching, encoding, queueing and dequeueing.
func BenchmarkFanOut(b *testing.B) {
	for _, c := range []struct{ streams, watchers int }{
		{1, 1}, {1, 1000}, {1000, 1}, {100, 100}, {1, 10_000}, {10_000, 1},
	} {
		b.Run(fmt.Sprintf("streams=%d/watchers=%d", c.streams, c.watchers), func(b *testing.B) {
			h := newIdleHub()
			defer h.Close()
			var streams []*Stream
			for range c.streams {
				s := h.NewStream(nil)
				for range c.watchers {
					s.Create(CreateRequest{KeyRange: single("key")})
				}
				takeQueued(b, s, c.watchers)
				streams = append(streams, s)
			}
			rev := int64(1)
			b.ReportAllocs()
			for b.Loop() {
				rev++
				h.matchBatch(oneEvent(rev, "key", benchValue))
				for _, s := range streams {
					takeQueued(b, s, c.watchers)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(c.streams*c.watchers), "ns/delivery")
		})
	}
}

// serveQueued empties served streams the way their shared sender does.
func serveQueued(tb testing.TB, l *ReadyList, ready []*Stream, dst []Response, want int) []*Stream {
	for got := 0; got < want; {
		ready, _ = l.Wait(ready)
		for _, s := range ready {
			for more := true; more; {
				var n int
				var err error
				if n, more, err = s.Take(dst, 1<<20); err != nil {
					tb.Fatal(err)
				}
				got += n
			}
		}
	}
	return ready
}

// This benchmark is like the previous one, but uses a ready list and a single sender for all streams.
func BenchmarkFanOutServed(b *testing.B) {
	for _, c := range []struct{ streams, watchers, events int }{
		{1, 1000, 1}, {1000, 1, 1}, {1000, 1, 50}, {10_000, 1, 1},
	} {
		b.Run(fmt.Sprintf("streams=%d/watchers=%d/events=%d", c.streams, c.watchers, c.events), func(b *testing.B) {
			h := newIdleHub()
			defer h.Close()
			l := NewReadyList()
			dst := make([]Response, 64)
			var ready []*Stream
			for range c.streams {
				s := h.NewServedStream(l, nil, nil)
				for range c.watchers {
					s.Create(CreateRequest{KeyRange: prefix("key")})
				}
			}
			ready = serveQueued(b, l, ready, dst, c.streams*c.watchers)
			rev := int64(1)
			b.ReportAllocs()
			for b.Loop() {
				var batch base.Batch
				for range c.events {
					rev++
					one := oneEvent(rev, "key", benchValue)
					batch.Revision, batch.Events = rev, append(batch.Events, one.Events...)
				}
				h.matchBatch(batch)
				ready = serveQueued(b, l, ready, dst, c.streams*c.watchers)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(c.streams*c.watchers*c.events), "ns/delivery")
		})
	}
}

// This benchmark delivers events with the real goroutines running. A thousand senders wait for each event.
func BenchmarkFanOutThousandSenders(b *testing.B) {
	h := newIdleHub()
	h.Start()
	var senders sync.WaitGroup
	var round sync.WaitGroup
	for range 1000 {
		s := h.NewStream(nil)
		s.Create(CreateRequest{KeyRange: prefix("key")})
		takeQueued(b, s, 1)
		senders.Go(func() {
			for {
				if _, err := s.Next(context.Background()); err != nil {
					return
				}
				round.Done()
			}
		})
	}
	rev := int64(1)
	b.ReportAllocs()
	for b.Loop() {
		rev++
		round.Add(1000)
		h.Publish(oneEvent(rev, "key", benchValue))
		round.Wait()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/1000, "ns/delivery")
	h.Close()
	senders.Wait()
}

// This benchmark measures what a write costs the applier and the matcher when there are 10,000 watchers
// and the write matches none of them.
func BenchmarkPublish(b *testing.B) {
	for _, kind := range []string{"keys", "ranges"} {
		h := newIdleHub()
		s := h.NewStream(nil)
		for i := range 10_000 {
			k := fmt.Sprintf("/registry/pods/ns%05d/", i)
			if kind == "keys" {
				s.Create(CreateRequest{KeyRange: single(k)})
			} else {
				s.Create(CreateRequest{KeyRange: prefix(k)})
			}
		}
		takeQueued(b, s, 10_000)
		rev := int64(1)
		b.Run("applier/10000-"+kind, func(b *testing.B) {
			b.ReportAllocs()
			batch := oneEvent(0, "/registry/pods/ns05000/x/none", benchValue)
			for b.Loop() {
				batch.Revision++
				h.Publish(batch)
			}
		})
		b.Run("matcher-miss/10000-"+kind, func(b *testing.B) {
			b.ReportAllocs()
			batch := oneEvent(0, "/registry/pods", benchValue)
			for b.Loop() {
				rev++
				batch.Revision, batch.Events[0].Rev.Main = rev, rev
				h.matchBatch(batch)
			}
		})
		b.Run("matcher-hit/10000-"+kind, func(b *testing.B) {
			b.ReportAllocs()
			batch := oneEvent(0, "/registry/pods/ns05000/", benchValue)
			for b.Loop() {
				rev++
				batch.Revision, batch.Events[0].Rev.Main = rev, rev
				h.matchBatch(batch)
				takeQueued(b, s, 1)
			}
		})
		h.Close()
	}
}

func BenchmarkCreateCancel(b *testing.B) {
	h := newIdleHub()
	defer h.Close()
	s := h.NewStream(nil)
	for i := range 10_000 {
		s.Create(CreateRequest{KeyRange: prefix(fmt.Sprintf("%05d", i))})
	}
	takeQueued(b, s, 10_000)
	b.ReportAllocs()
	for b.Loop() {
		s.Create(CreateRequest{KeyRange: prefix("05000/x"), WatchID: 99_999})
		s.Cancel(99_999)
		takeQueued(b, s, 2)
	}
}

// This benchmark reads history for many watchers that have the same start revision.
func BenchmarkCatchUp(b *testing.B) {
	store := newFakeStore()
	for i := range 1000 {
		store.apply(put(fmt.Sprintf("key%03d", i%100), string(benchValue)))
	}
	for _, watchers := range []int{1, 500} {
		b.Run(fmt.Sprintf("watchers=%d", watchers), func(b *testing.B) {
			h := NewHub(Config{Source: store.Acquire, Clock: clock.Real{}})
			h.Start()
			defer h.Close()
			b.ReportAllocs()
			for b.Loop() {
				s := h.NewStream(nil)
				for range watchers {
					s.Create(CreateRequest{KeyRange: prefix("key"), StartRev: 2})
				}
				for n := 0; n < 1000*watchers; {
					r, err := s.Next(context.Background())
					if err != nil {
						b.Fatal(err)
					}
					n += len(r.Events)
				}
				s.Close()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(1000*watchers), "ns/delivery")
		})
	}
}

// TestDeliveryAllocations checks that an event costs two allocations, for its bytes and for their shared
// owner, regardless of how many receivers there are and how they are served. A write that matches no
// watcher must not allocate.
func TestDeliveryAllocations(t *testing.T) {
	for _, c := range []struct {
		name   string
		key    string
		served bool
		limit  float64
	}{{"next", "key", false, 2}, {"take", "key", true, 2}, {"nobody", "nobody", false, 0}} {
		t.Run(c.name, func(t *testing.T) {
			h := newIdleHub()
			defer h.Close()
			l := NewReadyList()
			dst := make([]Response, 16)
			streams := []*Stream{h.NewStream(nil), h.NewStream(nil)}
			if c.served {
				streams = []*Stream{h.NewServedStream(l, nil, nil), h.NewServedStream(l, nil, nil)}
			}
			for range 50 {
				for _, s := range streams {
					s.Create(CreateRequest{KeyRange: single("key")})
				}
			}
			var ready []*Stream
			take := func() {
				if c.served {
					ready = serveQueued(t, l, ready, dst, 100)
					return
				}
				for _, s := range streams {
					takeQueued(t, s, 50)
				}
			}
			take()
			rev := int64(1)
			batch := oneEvent(0, c.key, benchValue)
			deliver := func() {
				rev++
				batch.Revision, batch.Events[0].Rev.Main = rev, rev
				h.matchBatch(batch)
				if c.key == "key" {
					take()
				}
			}
			for range 5 {
				deliver()
			}
			if n := testing.AllocsPerRun(50, deliver); n > c.limit {
				t.Errorf("%v allocations, at most %v are needed", n, c.limit)
			}
		})
	}
}

// TestIdleMemory checks how much heap an idle watcher and an idle stream retain.
func TestIdleMemory(t *testing.T) {
	const many = 10_000
	measure := func(what string, limit int64, make func(h *Hub, l *ReadyList)) {
		t.Helper()
		h, l := newIdleHub(), NewReadyList()
		dst := append([]Response(nil), Response{}, Response{})
		var before, after runtime.MemStats
		runtime.GC()
		runtime.GC() // the second collection frees what other tests left in pools
		runtime.ReadMemStats(&before)
		make(h, l)
		for got := 0; got < many; {
			ready, _ := l.Wait(nil)
			for _, s := range ready {
				for more := true; more; {
					var n int
					n, more, _ = s.Take(dst, 1<<20)
					got += n
				}
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		if each := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) / many; each > limit {
			t.Errorf("%s: %d bytes, the bound is %d", what, each, limit)
		} else {
			t.Logf("%s: %d bytes", what, each)
		}
		h.Close()
	}
	key := func(i int) string { return fmt.Sprintf("/registry/pods/namespace-%06d/", i) }
	measure("a watcher of one key", 400, func(h *Hub, l *ReadyList) {
		s := h.NewServedStream(l, nil, nil)
		for i := range many {
			s.Create(CreateRequest{KeyRange: single(key(i))})
		}
	})
	measure("a watcher of a prefix, 62 bytes of it the prefix", 440, func(h *Hub, l *ReadyList) {
		s := h.NewServedStream(l, nil, nil)
		for i := range many {
			s.Create(CreateRequest{KeyRange: prefix(key(i))})
		}
	})
	measure("a stream with a watcher of a prefix", 1024, func(h *Hub, l *ReadyList) {
		for i := range many {
			h.NewServedStream(l, nil, nil).Create(CreateRequest{KeyRange: prefix(key(i))})
		}
	})
}

// TestManyWatchers tests ten thousand watchers on one stream, as well as ten thousand streams.
func TestManyWatchers(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		const many = 10_000
		one := h.hub.NewStream(nil)
		for range many {
			one.Create(CreateRequest{KeyRange: single("k")})
		}
		var streams []*Stream
		for range many {
			s := h.hub.NewStream(nil)
			s.Create(CreateRequest{KeyRange: prefix("k")})
			streams = append(streams, s)
		}
		h.write(put("k", "x"))
		h.settle()
		if st := h.hub.Stats(); st.Watchers != 2*many || st.PendingEvents != 2*many || st.SlowWatchers != 0 {
			t.Errorf("Stats = %+v; want %d watchers and pending events, and no slow watchers", st, 2*many)
		}
		takeQueued(t, one, 2*many)
		for _, s := range streams {
			takeQueued(t, s, 2)
		}
		for _, s := range streams {
			s.Close()
		}
		if st := h.hub.Stats(); st.Watchers != many || st.Streams != 1 || st.PendingEvents != 0 {
			t.Errorf("Stats = %+v; want %d watchers on one stream, and no pending events", st, many)
		}
	})
}
