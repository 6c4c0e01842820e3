package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// manyWatchers returns a stream with n watchers of the key k, and nothing queued.
func (h *harness) manyWatchers(n int, fragment bool) *Stream {
	s := h.hub.NewStream(nil)
	for range n {
		s.Create(CreateRequest{KeyRange: single("k"), Fragment: fragment})
	}
	h.drain(s)
	return s
}

func (h *harness) writeEach(values ...string) {
	for _, v := range values {
		h.write(put("k", v))
	}
	h.settle()
}

// forEach returns the same response for n watchers.
func forEach(n int, response string) (lines []string) {
	for id := range n {
		lines = append(lines, fmt.Sprintf("%d@%s", id, response))
	}
	return lines
}

func TestShortQueueIsNotGathered(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		const n = gatherAbove / 2
		s := h.manyWatchers(n, false)
		h.writeEach("a", "b")
		h.expect(s, slices.Concat(forEach(n, "2: k=a/2"), forEach(n, "3: k=b/3"))...)
	})
}

func TestGatheredEventsDoNotPassProgress(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		const n = 2 * gatherAbove
		s := h.manyWatchers(n, false)
		s.pushed -= n + n/2 // positions wrap around on the way
		h.writeEach("a", "b", "c")
		s.Progress()
		h.writeEach("d", "e")
		h.expect(
			s,
			slices.Concat(forEach(n, "4: k=a/2 k=b/3 k=c/4"), []string{"-1@4: progress"}, forEach(n, "6: k=d/5 k=e/6"))...)
		if st := h.hub.Stats(); st.PendingEvents != 0 || st.PendingBytes != 0 || s.pendingBytes != 0 {
			t.Errorf("Stats() = %+v with %d bytes on the stream, want nothing pending", st, s.pendingBytes)
		}
		// The harness checks the counts of a stream that is closed with empty responses in its queue.
		h.writeEach("f", "g")
		if r, err := nextNow(s); err != nil || len(r.Events) != 2 {
			t.Errorf("the next response has %d events (error: %v), want 2", len(r.Events), err)
		}
	})
}

// Whichever limit is reached, each watcher gets each event once and in order.
func TestGatheringKeepsLimits(t *testing.T) {
	for name, cfg := range map[string]Config{
		"round":    {},
		"fragment": {MaxFragmentBytes: 1000},
		"watcher":  {WatcherBytes: 16 << 10},
		"stream":   {StreamBytes: 32 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, cfg, func(h *harness) {
				const watchers, writes = 5, 200
				s := h.manyWatchers(watchers, true)
				h.writeEach(slices.Repeat([]string{strings.Repeat("v", 200)}, writes)...)
				var got [watchers]int64
				for i, r := range h.drainResponses(s) {
					bytes := len(slices.Concat(r.Events...))
					if i == 0 && len(r.Events) < 2 || bytes > min(roundBytes, h.hub.cfg.MaxFragmentBytes) {
						t.Fatalf("response %d has %d events in %d bytes, want several events within the size limit",
							i, len(r.Events), bytes)
					}
					for _, raw := range r.Events {
						got[r.WatchID]++
						if rev := decodeEvent(t, raw).Kv.ModRevision; rev != got[r.WatchID]+1 || rev > r.HeaderRevision {
							t.Fatalf("event %d of watcher %d has revision %d, header %d", got[r.WatchID], r.WatchID, rev, r.HeaderRevision)
						}
					}
				}
				if slices.Min(got[:]) != writes {
					t.Errorf("events per watcher = %v, want %d each", got, writes)
				}
			})
		})
	}
}
