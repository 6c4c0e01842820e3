package watch

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
)

// owner records what happens to a stream.
type owner struct {
	name  string
	lines []string
}

func (*owner) Retry(time.Time) {}

// serve drains the streams that the ready list l returns, in random portions, until the list is closed. It
// records the responses in each stream's owner.
func (h *harness) serve(l *ReadyList, rng *rand.Rand) {
	var ready []*Stream
	for {
		var ok bool
		if ready, ok = l.Wait(ready); !ok {
			return
		}
		for _, s := range ready {
			o := s.Owner().(*owner)
			dst := make([]Response, 1+rng.IntN(5))
			n, more, err := s.Take(dst, 1+rng.IntN(2000))
			for _, r := range dst[:n] {
				o.lines = append(o.lines, printResponse(h.t, r))
			}
			if err != nil {
				o.lines = append(o.lines, err.Error())
			}
			if more {
				l.Return(s)
			}
		}
	}
}

// TestTakeIsNext checks that Take and Next give each watcher the same responses in the same order, for any
// sequence of requests and writes.
func TestTakeIsNext(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			cfg := Config{MaxFragmentBytes: 100 + rng.IntN(400), ProgressInterval: time.Second, Workers: 1}
			inBubble(t, cfg, func(h *harness) {
				list := NewReadyList()
				var o owner
				served := h.hub.NewServedStream(list, &o, nil)
				go h.serve(list, rand.New(rand.NewPCG(seed, 4)))
				blocking := h.hub.NewStream(nil)
				next := h.sender(blocking)
				for range 150 {
					randomStep(h, rng, blocking, served)
				}
				blocking.Close()
				served.Close()
				want := byWatcher(strings.Split(next(), "\n"))
				taken := o.lines
				n := len(taken) - 1
				if n < 50 || taken[n] != ErrClosed.Error() {
					t.Fatalf("got %d responses followed by %q, want at least 50 followed by ErrClosed", n, taken[n])
				}
				for i, line := range byWatcher(taken[:n]) {
					if i >= len(want) || line != want[i] {
						t.Fatalf(
							"response %d: Take gave\n%s\nNext gave\n%s",
							i,
							strings.Join(taken[max(0, i-2):i+1], "\n"),
							strings.Join(want[max(0, i-2):], "\n"),
						)
					}
				}
				if n < len(want) {
					t.Errorf("Next returned responses that Take did not:\n%s", strings.Join(want[n:], "\n"))
				}
				list.Close()
			})
		})
	}
}

// byWatcher sorts printed responses by watcher, because the order between watchers is unspecified.
func byWatcher(lines []string) []string {
	slices.SortStableFunc(lines, func(a, b string) int {
		ida, _, _ := strings.Cut(a, "@")
		idb, _, _ := strings.Cut(b, "@")
		return strings.Compare(ida, idb)
	})
	return lines
}

// randomStep either makes the same request on all streams or performs a write. It then waits until the hub
// is idle, so that the order of the responses is deterministic.
func randomStep(h *harness, rng *rand.Rand, streams ...*Stream) {
	now := h.store.current()
	switch k := rng.IntN(12); {
	case k < 2:
		req := CreateRequest{KeyRange: prefix("k"), StartRev: rng.Int64N(now + 3), PrevKV: rng.IntN(2) == 0,
			Fragment: rng.IntN(2) == 0, NoDelete: rng.IntN(4) == 0, ProgressNotify: rng.IntN(2) == 0, WatchID: rng.Int64N(20)}
		switch rng.IntN(3) {
		case 0:
			req.KeyRange = single(fmt.Sprintf("k%d", rng.IntN(3)))
		case 1:
			req.KeyRange = base.KeyRange{Key: []byte("k"), End: []byte{0}}
		}
		for _, s := range streams {
			s.Create(req)
			h.settle()
		}
	case k == 2:
		id := rng.Int64N(20)
		for _, s := range streams {
			s.Cancel(id)
		}
	case k == 3:
		for _, s := range streams {
			s.Progress()
		}
	case k == 4:
		h.clock.Advance(time.Second)
	case k == 5 && now > 5 && rng.IntN(3) == 0:
		h.compact(now - 2)
	case k == 6:
		for _, s := range streams {
			s.Reject("no")
		}
	default:
		h.writeTogether(1+rng.IntN(4), func(i int) []change {
			return []change{
				put(fmt.Sprintf("k%d", rng.IntN(3)), strings.Repeat("v", rng.IntN(150))),
				put(fmt.Sprintf("k/%d", i), "w"),
			}
		})
	}
	h.settle()
}

// writeTogether publishes several revisions as one batch.
func (h *harness) writeTogether(n int, changes func(i int) []change) {
	var batch base.Batch
	for i := range n {
		b := h.store.apply(changes(i)...)
		batch.Revision, batch.Events = b.Revision, append(batch.Events, b.Events...)
	}
	h.hub.Publish(batch)
}

// TestBatchIsOneResponse checks that the revisions of a batch arrive in one response whose header has the last
// revision. Watchers that match the same events share the response, even across keys and streams.
func TestBatchIsOneResponse(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		a, b := h.hub.NewStream(nil), h.hub.NewStream(nil)
		a.Create(CreateRequest{KeyRange: prefix("k")})
		a.Create(CreateRequest{KeyRange: single("k1")})
		a.Create(CreateRequest{KeyRange: prefix("k"), StartRev: 3})
		b.Create(CreateRequest{KeyRange: base.KeyRange{Key: []byte("a"), End: []byte{0}}})
		b.Create(CreateRequest{KeyRange: prefix("k"), StartRev: 9})
		h.drain(a)
		h.drain(b)
		h.writeTogether(3, func(i int) []change { return []change{put(fmt.Sprintf("k%d", i), "v")} })
		h.settle()
		if st := h.hub.Stats(); st.PendingEvents != 9 || st.QueuedEvents != 9 {
			t.Errorf("Stats = %+v, want 9 pending and 9 queued events", st)
		}
		if all, single := h.hub.Stats().PendingBytes, int64(len("kNv")+20+eventBytes); all > 6*single+3*bodyBytes {
			t.Errorf("%d bytes are kept: the same events more than once", all)
		}
		h.expect(a, "0@4: k0=v/2 k1=v/3 k2=v/4", "2@4: k1=v/3 k2=v/4", "1@3: k1=v/3")
		h.expect(b, "0@4: k0=v/2 k1=v/3 k2=v/4")
	})
}

// TestLongBatchIsSplit checks that a batch that is too large for one response is split into several.
func TestLongBatchIsSplit(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: prefix("k")})
		h.drain(s)
		h.writeTogether(30, func(int) []change { return []change{put("k", strings.Repeat("v", 10<<10))} })
		h.settle()
		var sizes []int
		for _, r := range h.drainResponses(s) {
			sizes = append(sizes, len(r.Events))
		}
		if want := []int{4, 4, 4, 4, 4, 4, 4, 2}; !slices.Equal(sizes, want) {
			t.Errorf("responses of %v events, wanted %v", sizes, want)
		}
	})
}

// TestBrokenInBatch makes a previous value in the middle of a batch unreadable. Watchers that need the value
// must get the events before it, and the other watchers must get all events.
func TestBrokenInBatch(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		h.write(put("k", "a"), put("j", "a")) // 2
		h.settle()
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: prefix("k"), PrevKV: true})
		s.Create(CreateRequest{KeyRange: prefix("k")})
		s.Create(CreateRequest{KeyRange: prefix("k"), PrevKV: true, StartRev: 5})
		h.drain(s)
		h.store.breakAt(3, 1, errBroken)
		keys := []string{"k", "k", "k"}
		h.writeTogether(
			3,
			func(i int) []change { return []change{put("kk", fmt.Sprint(i)), put(keys[i], fmt.Sprint(i))} },
		) // 3 to 5
		h.expectByWatcher(s, "0@3: kk=0/3 k=0/3(was a/2)", `0@3: canceled reason="`+errBroken.Error()+`"`,
			"1@4: kk=0/3 k=0/3 kk=1/4 k=1/4", "1@5: kk=2/5 k=2/5", "2@5: kk=2/5(was 1/4) k=2/5(was 1/4)")
	})
}

func TestReadyList(t *testing.T) {
	inBubble(t, Config{MaxControlResponses: 2}, func(h *harness) {
		l := NewReadyList()
		a, b := h.hub.NewServedStream(l, &owner{name: "a"}, nil), h.hub.NewServedStream(l, &owner{name: "b"}, nil)
		named := func() (out string) {
			h.settle()
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, s := range l.streams {
				out += s.Owner().(*owner).name
			}
			return out
		}
		dst := make([]Response, 10)
		take := func(s *Stream, limit, want int, wantMore bool) {
			t.Helper()
			if n, more, err := s.Take(dst, limit); n != want || more != wantMore || err != nil {
				t.Errorf("Take = %d, %v, %v; want %d, %v, nil", n, more, err, want, wantMore)
			}
		}
		b.Create(CreateRequest{KeyRange: prefix("k")})
		a.Create(CreateRequest{KeyRange: prefix("k")})
		h.write(put("k", "1"))
		if got := named(); got != "ba" {
			t.Errorf("notified streams = %q, want \"ba\"", got)
		}
		ready, _ := l.Wait(nil)
		h.write(put("k", "2"))
		if got := named(); got != "" {
			t.Errorf("notified streams = %q before they were served, want none", got)
		}
		take(ready[0], 1, 2, true)
		l.Return(ready[0])
		take(ready[1], 1<<20, 3, false)
		take(ready[1], 1<<20, 0, false)
		if got := named(); got != "b" {
			t.Errorf("named %q, wanted the one with something left", got)
		}
		h.write(put("k", "3"))
		if got := named(); got != "ba" {
			t.Errorf("notified streams = %q, want \"ba\"", got)
		}
		a.Create(CreateRequest{KeyRange: prefix("x")})
		if !a.HasSpace() {
			t.Error("a second request is not accepted, but the limit is 2")
		}
		a.Create(CreateRequest{KeyRange: prefix("x")})
		if a.HasSpace() {
			t.Error("a third request is accepted, but the limit is 2")
		}
		a.Create(CreateRequest{KeyRange: prefix("x")}) // this still does not block
		ready, _ = l.Wait(ready)
		a.Close()
		if got := named(); got != "a" {
			t.Errorf("named %q, wanted the one that was closed", got)
		}
		if _, _, err := a.Take(dst, 1); !errors.Is(err, ErrClosed) {
			t.Errorf("Take from a closed stream: error = %v, want ErrClosed", err)
		}
		take(ready[0], 1<<20, 2, false)
		l.Close()
		l.Return(b)
		h.write(put("k", "4"))
		if _, ok := l.Wait(nil); ok {
			t.Error("Wait on a closed list returned true, want false")
		}
	})
}

// Without watchers, batches are skipped. The first watcher starts at the present revision, and
// history has the skipped batches.
func TestNobodyWatches(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		for range 5 {
			h.write(put("k", "a")) // 2 to 6
		}
		if n := h.hub.inbox.queuedBytes(); n != 0 {
			t.Errorf("%d bytes are still queued", n)
		}
		s := h.hub.NewStream(nil)
		s.Progress()
		b := h.store.apply(put("k", "b")) // 7 is visible, but not published
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 6})
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 7})
		s.Create(CreateRequest{KeyRange: single("k")})
		h.expectByWatcher(s, "0@7: created", "0@7: k=a/6 k=b/7", "1@7: created", "2@7: created")
		h.hub.Publish(b)
		h.expect(s, "1@7: k=b/7")
		for id := range int64(3) {
			s.Cancel(id)
		}
		h.drain(s)
		h.write(put("k", "c")) // 8, left out
		s.Create(CreateRequest{KeyRange: single("k"), StartRev: 8})
		s.Create(CreateRequest{KeyRange: single("k"), ProgressNotify: true})
		h.expectByWatcher(s, "3@8: created", "3@8: k=c/8", "4@8: created")
		s.Progress()
		h.expect(s, "-1@8: progress")
	})
}
