package watch

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/testing/fakeclock"
)

var (
	modelSeed  = flag.Uint64("watch.seed", 0, "run the model test with this seed only")
	modelSeeds = flag.Int("watch.seeds", 6, "number of seeds the model test runs")
)

// TestModel runs random clients against a random writer, with all goroutines free to interleave. It checks
// that every watcher receives exactly what the history holds: in order, without duplicates, in whole
// revisions, and with nothing missing before each progress message or at the end.
func TestModel(t *testing.T) {
	if *modelSeed != 0 {
		runModel(t, *modelSeed)
		return
	}
	for seed := range uint64(*modelSeeds) {
		t.Run(fmt.Sprint(seed+1), func(t *testing.T) { runModel(t, seed+1) })
	}
}

type model struct {
	t     *testing.T
	seed  uint64
	store *fakeStore
	hub   *Hub
}

func runModel(t *testing.T, seed uint64) {
	before := runtime.NumGoroutine()
	rng := rand.New(rand.NewPCG(seed, 0))
	store := newFakeStore()
	clk := fakeclock.New(time.Unix(1_700_000_000, 0))
	cfg := Config{
		Source: store.Acquire, Clock: clk, Rand: rand.New(rand.NewPCG(seed, 1)),
		InboxBytes:          1 << (8 + rng.IntN(14)),
		WatcherBytes:        1 << (7 + rng.IntN(10)),
		StreamBytes:         1 << (8 + rng.IntN(12)),
		MaxFragmentBytes:    100 + rng.IntN(2000),
		MaxControlResponses: 4 + rng.IntN(100),
		ProgressInterval:    time.Second,
		Workers:             1 + rng.IntN(3),
	}
	// Most budgets are so small that events often have to wait for the overdraft.
	cfg.Memory = memory.New(memory.Config{Total: 1 << (12 + rng.IntN(12)), Clock: clk})
	ctx, stopBudget := context.WithCancel(t.Context())
	go cfg.Memory.Run(ctx)
	accounts := []*memory.Account{cfg.Memory.Open("a", 0, nil), cfg.Memory.Open("b", 0, nil)}
	m := &model{t: t, seed: seed, store: store, hub: NewHub(cfg)}
	m.hub.Start()

	var clients, writer sync.WaitGroup
	stop := make(chan struct{})
	var streams []*modelStream
	serverRand := rand.New(rand.NewPCG(seed, 2))
	var list *ReadyList
	list = NewServingList(func(ready []*Stream) { m.serveReady(list, ready, serverRand) })
	for i := range 2 + rng.IntN(6) {
		s := &modelStream{model: m, watchers: map[int64]*modelWatcher{}, slow: rng.IntN(3) == 0}
		if rng.IntN(2) == 0 {
			s.s = m.hub.NewStream(accounts[i%2])
			clients.Go(func() { s.receive() })
		} else {
			s.s = m.hub.NewServedStream(list, s, accounts[i%2])
			clients.Go(func() { s.ask() })
		}
		streams = append(streams, s)
		reqRand := rand.New(rand.NewPCG(seed, uint64(100+i)))
		writer.Go(func() { s.request(reqRand, stop) })
	}
	var server sync.WaitGroup
	server.Go(func() { m.serve(list, serverRand) })
	m.write(rng, clk, 400+rng.IntN(800))
	close(stop)
	writer.Wait()

	// Make a final write to a key that every client can wait for. Each stream has a dedicated watcher on this
	// key, which shows when live delivery has reached the end. We wait for slower watchers with progress
	// requests, which only get a response once all watchers are synced.
	final := m.publish(put("zz-final", "end"))
	for _, s := range streams {
		s.finish(final)
	}
	clients.Wait()
	list.Close()
	server.Wait()
	for _, s := range streams {
		s.check(final)
	}
	m.hub.Close()
	stopBudget()
	if held := accounts[0].Held() + accounts[1].Held() + m.hub.events.used.Load(); held != 0 {
		t.Errorf("seed %d: %d bytes are charged after Close, want 0", seed, held)
	}
	if st := m.hub.Stats(); st.Watchers != 0 || st.Streams != 0 || st.SlowWatchers != 0 || st.PendingBytes != 0 ||
		st.PendingEvents != 0 {
		t.Errorf("seed %d: Stats() after Close = %+v, want no streams, watchers or pending events", seed, st)
	}
	if n := store.openViews(); n != 0 {
		t.Errorf("seed %d: %d views not released", seed, n)
	}
	for i := 0; runtime.NumGoroutine() > before; i++ {
		if i == 1_000_000 {
			buf := make([]byte, 1<<16)
			t.Fatalf("seed %d: goroutines left over:\n%s", seed, buf[:runtime.Stack(buf, true)])
		}
		runtime.Gosched()
	}
	if t.Failed() {
		t.Logf("replay: go test -race ./internal/state/watch -run TestModel -watch.seed=%d", seed)
	}
}

func (m *model) publish(changes ...change) int64 {
	b := m.store.apply(changes...)
	m.hub.Deliver(b)
	return b.Revision
}

// write creates n revisions in small batches, with compactions and clock ticks in between. Occasionally a
// batch reaches the hub late or not at all, which is what installing a snapshot looks like.
func (m *model) write(rng *rand.Rand, clk *fakeclock.Clock, n int) {
	alive := map[string]bool{}
	for i := 0; i < n; {
		var batch base.Batch
		for range 1 + rng.IntN(5) {
			var changes []change
			used := map[string]bool{}
			for range 1 + rng.IntN(4) {
				key := fmt.Sprintf("k%d", rng.IntN(12))
				if used[key] {
					continue
				}
				used[key] = true
				if alive[key] && rng.IntN(4) == 0 {
					changes = append(changes, del(key))
					alive[key] = false
				} else {
					changes = append(changes, put(key, fmt.Sprint(i, string(make([]byte, rng.IntN(60))))))
					alive[key] = true
				}
			}
			b := m.store.apply(changes...)
			batch.Revision = b.Revision
			batch.Events = append(batch.Events, b.Events...)
			i++
		}
		if rng.IntN(60) == 0 {
			batch.Events = nil // only the revision, as after a snapshot
		}
		m.hub.Deliver(batch)
		m.checkBounds()
		switch {
		case rng.IntN(25) == 0:
			low := max(m.store.compacted, 1)
			rev := low + rng.Int64N(batch.Revision-low+1)
			m.store.compact(rev)
			m.hub.Compacted(rev)
		case rng.IntN(20) == 0:
			clk.Advance(time.Second)
		case rng.IntN(3) == 0:
			runtime.Gosched()
		}
	}
}

// checkBounds checks the inbox against its limit.
func (m *model) checkBounds() {
	st, cfg := m.hub.Stats(), m.hub.cfg
	if st.InboxBytes > int64(cfg.InboxBytes) && st.InboxBytes > 16<<10 { // one batch always fits
		m.t.Errorf("seed %d: the inbox holds %d bytes, want at most %d", m.seed, st.InboxBytes, cfg.InboxBytes)
	}
}

type modelStream struct {
	model *model
	s     *Stream
	slow  bool

	mu        sync.Mutex
	creates   []*modelWatcher // in request order, which is also the order of the responses
	confirmed int
	watchers  map[int64]*modelWatcher
	retired   []*modelWatcher
	finalRev  int64 // 0 until the writer is done
	complete  bool  // everything up to finalRev was received
}

type modelWatcher struct {
	req       CreateRequest
	first     int64 // first revision that the watcher must see
	header    int64 // header revision of the "created" response
	got       []*mvccpb.Event
	partial   bool  // in the middle of fragments
	progress  int64 // highest progress revision; later events must be above it
	ended     bool
	compacted int64
}

func (s *modelStream) fail(format string, args ...any) {
	s.model.t.Errorf("seed %d: %s", s.model.seed, fmt.Sprintf(format, args...))
}

// request makes random requests until it is told to stop.
func (s *modelStream) request(rng *rand.Rand, stop chan struct{}) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		switch k := rng.IntN(10); {
		case k < 6 && n < 60:
			req := CreateRequest{
				PrevKV: rng.IntN(2) == 0, Fragment: rng.IntN(2) == 0, ProgressNotify: rng.IntN(2) == 0,
				NoPut: rng.IntN(6) == 0, NoDelete: rng.IntN(6) == 0,
			}
			switch rng.IntN(3) {
			case 0:
				req.KeyRange = single(fmt.Sprintf("k%d", rng.IntN(12)))
			case 1:
				req.KeyRange = prefix("k1")
			case 2:
				req.KeyRange = base.KeyRange{Key: []byte("k"), End: []byte{0}}
			}
			now := s.model.store.current()
			switch rng.IntN(4) {
			case 0, 1:
				req.StartRev = 1 + rng.Int64N(now)
			case 2:
				req.StartRev = now + rng.Int64N(20)
			}
			s.mu.Lock()
			s.creates = append(s.creates, &modelWatcher{req: req})
			s.mu.Unlock()
			s.s.Create(req)
		case k < 7:
			s.mu.Lock()
			var ids []int64
			for id := range s.watchers {
				ids = append(ids, id)
			}
			s.mu.Unlock()
			if len(ids) > 3 {
				slices.Sort(ids)
				s.s.Cancel(ids[rng.IntN(len(ids))])
			}
		default:
			s.s.Progress()
		}
		for range rng.IntN(200) {
			runtime.Gosched()
		}
	}
}

// finish waits until the stream has a progress message at the final revision.
func (s *modelStream) finish(final int64) {
	s.s.Create(s.addFinal())
	s.mu.Lock()
	s.finalRev = final
	s.mu.Unlock()
	s.s.Progress()
}

// addFinal registers a watcher so that the stream is never empty.
func (s *modelStream) addFinal() CreateRequest {
	req := CreateRequest{KeyRange: single("zz-none")}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.creates = append(s.creates, &modelWatcher{req: req})
	return req
}

// receive acts as the stream's sender. Once the writer is done, it requests progress until it gets the final
// revision, and cancels watchers that start at a future revision.
func (s *modelStream) receive() {
	defer s.s.Close()
	for n := 0; ; n++ {
		ctx, cancel := context.WithCancel(context.Background())
		s.mu.Lock()
		final := s.finalRev
		s.mu.Unlock()
		if final != 0 && !s.settleFuture(final) {
			s.s.Progress()
			// Progress may be withheld, so retry instead of waiting forever.
			go func() {
				for range 100 {
					runtime.Gosched()
				}
				cancel()
			}()
		} else if final == 0 {
			go func() {
				for range 1000 {
					runtime.Gosched()
				}
				cancel()
			}()
		}
		r, err := s.s.Next(ctx)
		cancel()
		if err != nil {
			continue
		}
		if s.slow && n%8 == 0 && final == 0 {
			for range 3000 {
				runtime.Gosched()
			}
		}
		if s.take(r, final) {
			return
		}
	}
}

// serve acts as the shared sender for the streams that the ready list l returns.
func (m *model) serve(l *ReadyList, rng *rand.Rand) {
	for ready, ok := l.Wait(nil); ok; ready, ok = l.Wait(ready) {
		m.serveReady(l, ready, rng)
	}
}

// serveReady takes some responses from each stream. The hub may call it too.
func (m *model) serveReady(l *ReadyList, ready []*Stream, rng *rand.Rand) {
	dst := make([]Response, 8)
	for _, stream := range ready {
		s := stream.Owner().(*modelStream)
		n, more, _ := stream.Take(dst[:1+rng.IntN(len(dst))], 1<<rng.IntN(12))
		s.mu.Lock()
		final := s.finalRev
		s.mu.Unlock()
		for _, r := range dst[:n] {
			if s.take(r, final) {
				s.mu.Lock()
				s.complete = true
				s.mu.Unlock()
			}
		}
		if s.slow && final == 0 {
			for range 300 {
				runtime.Gosched()
			}
		}
		if more {
			l.Return(stream)
		}
	}
}

// Retry implements Owner.
func (*modelStream) Retry(time.Time) {}

// ask requests progress in the same way as the receive method, for a stream that the serve method handles.
func (s *modelStream) ask() {
	defer s.s.Close()
	for {
		s.mu.Lock()
		final, complete := s.finalRev, s.complete
		s.mu.Unlock()
		if complete {
			return
		}
		if final != 0 && !s.settleFuture(final) {
			s.s.Progress()
		}
		for range 100 {
			runtime.Gosched()
		}
	}
}

// settleFuture cancels watchers that start after the final revision, because they would hold back
// progress forever. It reports whether it canceled any watcher.
func (s *modelStream) settleFuture(final int64) bool {
	s.mu.Lock()
	var id int64
	found := false
	for i, w := range s.watchers {
		if w.req.StartRev > final && !w.ended {
			id, found = i, true
			break
		}
	}
	s.mu.Unlock()
	if found {
		s.s.Cancel(id)
	}
	return found
}

// take checks and records one response. It returns true once everything has been received.
func (s *modelStream) take(r Response, final int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Created {
		w := s.creates[s.confirmed]
		s.confirmed++
		if r.Canceled || len(r.Events) > 0 || s.watchers[r.WatchID] != nil {
			s.fail("unexpected created response %+v", r)
		}
		w.header, w.first = r.HeaderRevision, w.req.StartRev
		if w.first == 0 {
			w.first = r.HeaderRevision + 1
		}
		s.watchers[r.WatchID] = w
		return false
	}
	if r.WatchID == -1 {
		for id, w := range s.watchers {
			if !w.ended && w.header <= r.HeaderRevision {
				s.noteProgress(id, w, r.HeaderRevision)
			}
		}
		return final != 0 && r.HeaderRevision >= final && s.confirmed == len(s.creates)
	}
	w := s.watchers[r.WatchID]
	switch {
	case w == nil:
		s.fail("response for unknown watcher: %+v", r)
	case r.Canceled:
		if r.CompactRevision != 0 && (r.HeaderRevision != 0 || r.CancelReason != "") {
			s.fail("compaction cancel %+v", r)
		}
		if w.partial {
			s.fail("watcher %d: canceled inside a fragmented response", r.WatchID)
		}
		if r.CompactRevision != 0 {
			w.ended, w.compacted = true, r.CompactRevision
			return false
		}
		w.ended = true
		s.retired = append(s.retired, w)
		delete(s.watchers, r.WatchID)
	case len(r.Events) == 0:
		s.noteProgress(r.WatchID, w, r.HeaderRevision)
	default:
		s.takeEvents(w, r)
	}
	return false
}

func (s *modelStream) noteProgress(id int64, w *modelWatcher, rev int64) {
	if w.partial {
		s.fail("watcher %d: progress inside a fragmented response", id)
	}
	if rev < w.req.StartRev || rev < w.header {
		s.fail("watcher %d from %d (created at %d): progress at %d", id, w.req.StartRev, w.header, rev)
	}
	if rev <= w.progress {
		return
	}
	w.progress = rev
	// Everything up to rev must be here by now.
	want := s.model.expected(w, rev)
	if len(want) != len(w.got) && (len(w.got) < len(want) || w.got[len(want)].Kv.ModRevision <= rev) {
		s.fail("watcher %d: progress at %d with %d events, history has %d", id, rev, len(w.got), len(want))
	}
}

func (s *modelStream) takeEvents(w *modelWatcher, r Response) {
	if w.ended {
		s.fail("watcher %d: events after its end", r.WatchID)
	}
	if r.Fragment && !w.req.Fragment {
		s.fail("watcher %d did not ask for fragments", r.WatchID)
	}
	last := int64(0)
	if n := len(w.got); n > 0 {
		last = w.got[n-1].Kv.ModRevision
	}
	for i, raw := range r.Events {
		ev := decodeEvent(s.model.t, raw)
		if ev.Kv.ModRevision <= w.progress {
			s.fail("watcher %d: event at %d after progress at %d", r.WatchID, ev.Kv.ModRevision, w.progress)
		}
		if i == 0 && !w.partial && ev.Kv.ModRevision <= last {
			s.fail("watcher %d: revision %d is torn or repeated", r.WatchID, ev.Kv.ModRevision)
		}
		if ev.Kv.ModRevision > r.HeaderRevision {
			s.fail("watcher %d: event at %d under header %d", r.WatchID, ev.Kv.ModRevision, r.HeaderRevision)
		}
		w.got = append(w.got, ev)
	}
	w.partial = r.Fragment
}

// expected returns the events that the watcher should have received up to rev.
func (m *model) expected(w *modelWatcher, rev int64) []base.Event {
	m.store.mu.Lock()
	defer m.store.mu.Unlock()
	var out []base.Event
	for _, ev := range m.store.history {
		if ev.Rev.Main >= w.first && ev.Rev.Main <= rev && w.req.Contains(ev.Key) &&
			!(ev.Delete && w.req.NoDelete) && !(!ev.Delete && w.req.NoPut) {
			out = append(out, ev)
		}
	}
	return out
}

// check compares everything received with history.
func (s *modelStream) check(final int64) {
	for _, w := range s.watchers {
		want := s.model.expected(w, final)
		if w.compacted == 0 && len(w.got) != len(want) {
			s.fail("watcher %+v: %d events, history has %d", w.req, len(w.got), len(want))
		}
		if w.compacted != 0 && len(w.got) < len(want) && want[len(w.got)].Rev.Main >= w.compacted &&
			s.needsNothingBelow(w, want) {
			s.fail(
				"watcher %+v: canceled by compaction %d with %d of %d events and nothing missing below",
				w.req,
				w.compacted,
				len(w.got),
				len(want),
			)
		}
		s.compare(w, want)
	}
	for _, w := range s.retired {
		s.compare(w, s.model.expected(w, final))
	}
}

// needsNothingBelow reports whether the watcher is known to have passed the compaction, because it has
// received something at or above the compact revision.
func (s *modelStream) needsNothingBelow(w *modelWatcher, want []base.Event) bool {
	return len(w.got) > 0 && want[len(w.got)-1].Rev.Main >= w.compacted
}

// compare checks, value by value, that the events that w received are a prefix of the expected events.
func (s *modelStream) compare(w *modelWatcher, want []base.Event) {
	if len(w.got) > len(want) {
		s.fail("watcher %+v: %d events, history has only %d", w.req, len(w.got), len(want))
		return
	}
	for i, ev := range w.got {
		h := want[i]
		kv := &mvccpb.KeyValue{Key: h.Key, ModRevision: h.Rev.Main}
		if !h.Delete {
			kv = unmarshalKV(s.model.t, h.KV)
		}
		if (ev.Type == mvccpb.Event_DELETE) != h.Delete || !proto.Equal(ev.Kv, kv) {
			s.fail("watcher %+v: event %d is %v, history has %v", w.req, i, ev, kv)
			return
		}
		if ev.PrevKv == nil {
			continue
		}
		if !w.req.PrevKV || !proto.Equal(ev.PrevKv, unmarshalKV(s.model.t, s.model.store.values[h.Prev])) {
			s.fail("watcher %+v: event %d has previous value %v", w.req, i, ev.PrevKv)
		}
	}
	// A canceled watcher may stop early, but never inside a revision.
	if n := len(w.got); n > 0 && n < len(want) && want[n].Rev.Main == want[n-1].Rev.Main {
		s.fail("watcher %+v ends inside revision %d", w.req, want[n].Rev.Main)
	}
}

func unmarshalKV(t *testing.T, b []byte) *mvccpb.KeyValue {
	kv := &mvccpb.KeyValue{}
	if err := proto.Unmarshal(b, kv); err != nil {
		t.Fatal(err)
	}
	return kv
}
