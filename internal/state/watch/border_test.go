package watch

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
)

// revisionOf creates one revision that has many events.
func (h *harness) revisionOf(name string, events int) int64 {
	changes := make([]change, events)
	for i := range changes {
		changes[i] = put(fmt.Sprintf("%s/%d", name, i), "")
	}
	return h.write(changes...)
}

// whole takes all queued responses from a stream and counts the events in each revision.
func (h *harness) whole(s *Stream) map[int64]int {
	h.t.Helper()
	got := map[int64]int{}
	last := int64(0)
	for _, r := range h.drainResponses(s) {
		for _, raw := range r.Events {
			rev := decodeEvent(h.t, raw).Kv.ModRevision
			if rev < last {
				h.t.Fatalf("got revision %d after %d, want ascending revisions", rev, last)
			}
			last = rev
			got[rev]++
		}
	}
	return got
}

// TestLongRevisionsInHistory checks that each watcher gets every event once, whether a history scan
// reaches its limit at the beginning, in the middle or at the end of a revision.
func TestLongRevisionsInHistory(t *testing.T) {
	for _, sizes := range [][]int{
		{25_000, 1},
		{passEvents, 1, 1}, {passEvents - 1, 1, 1}, {passEvents - 1, 2, 1}, {1, passEvents, 1},
		{1, 1, 3 * passEvents, 5, passEvents + 1, 2},
	} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			inBubble(t, Config{WatcherBytes: 1 << 30, StreamBytes: 1 << 30}, func(h *harness) {
				for i, n := range sizes {
					h.revisionOf(fmt.Sprint(i), n)
				}
				h.settle()
				for first := range sizes { // one watcher starts at each revision
					s := h.hub.NewStream(nil)
					s.Create(CreateRequest{KeyRange: base.KeyRange{End: []byte{0}}, StartRev: int64(first) + 2})
					got := h.whole(s)
					for i, n := range sizes {
						if i < first {
							n = 0
						}
						if got[int64(i)+2] != n {
							t.Errorf("from revision %d: %d events of revision %d, want %d", first+2, got[int64(i)+2], i+2, n)
						}
					}
				}
			})
		})
	}
}

// TestLongRevisionInGap checks the same for revisions that are published during a history scan, which
// the scan continues into at its end.
func TestLongRevisionInGap(t *testing.T) {
	for _, sizes := range [][]int{{3 * gapEvents, 1}, {gapEvents, 1}, {gapEvents - 1, 2, 1}, {1, 2 * gapEvents, 1}} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			inBubble(t, Config{WatcherBytes: 1 << 30, StreamBytes: 1 << 30}, func(h *harness) {
				h.revisionOf("before", 3)
				h.settle()
				h.store.onScan = func() func(int64) {
					meanwhile := sync.OnceFunc(func() {
						for i, n := range sizes {
							h.revisionOf(fmt.Sprint(i), n)
						}
					})
					return func(int64) { meanwhile() }
				}()
				s := h.hub.NewStream(nil)
				s.Create(CreateRequest{KeyRange: base.KeyRange{End: []byte{0}}, StartRev: 2})
				got := h.whole(s)
				for i, n := range append([]int{3}, sizes...) {
					if got[int64(i)+2] != n {
						t.Errorf("%d events of revision %d, want %d", got[int64(i)+2], i+2, n)
					}
				}
			})
		})
	}
}

// turningClock calls its turn function whenever it is asked for the time.
type turningClock struct {
	clock.Clock
	turn func()
}

func (c turningClock) Now() time.Time {
	c.turn()
	return c.Clock.Now()
}

// TestBatchDuringCreate publishes a change at each step of creating the first watcher. The change must
// either be covered by the header revision of the created response, or be delivered without waiting for
// the next change.
func TestBatchDuringCreate(t *testing.T) {
	for _, start := range []int64{0, 2, 3, 4} {
		for _, at := range []string{"the present is looked at", "progress is scheduled"} {
			t.Run(fmt.Sprintf("from %d, when %s", start, at), func(t *testing.T) {
				inBubble(t, Config{}, func(h *harness) {
					h.write(put("k", "a")) // 2
					h.settle()
					s := h.hub.NewStream(nil)
					turn := sync.OnceFunc(func() { h.write(put("k", "b")) }) // 3
					if at == "progress is scheduled" {
						h.hub.cfg.Clock = turningClock{h.clock, turn}
					} else {
						h.store.onAcquire = turn
					}
					s.Create(CreateRequest{KeyRange: single("k"), StartRev: start, ProgressNotify: true})
					lines := h.drain(s)
					told := strings.Contains(strings.Join(lines, " "), "k=b/3")
					switch {
					case start == 0 && lines[0] == "0@3: created":
						if told {
							t.Errorf("got responses %v, want no change from before the watcher was created", lines)
						}
					case told != (start < 4):
						t.Errorf("start revision %d: got responses %v, want the change only for a start below 4",
							start, lines)
					}
					h.write(put("k", "c")) // 4
					if after := h.drain(s); len(after) != 1 || after[0] != "0@4: k=c/4" {
						t.Errorf("responses after the next change = %v, want [0@4: k=c/4]", after)
					}
				})
			})
		}
	}
}
