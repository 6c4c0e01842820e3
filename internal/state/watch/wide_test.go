package watch

import (
	"fmt"
	"testing"

	"keelson/internal/base"
)

// events drains a stream and counts its events.
func (h *harness) events(s *Stream) (n int) {
	for _, r := range h.drainResponses(s) {
		n += len(r.Events)
	}
	return n
}

// TestOverlappingRanges checks that the matcher and a pass serve a large revision to only a few distinct
// ranges at a time, and that every watcher still gets each event exactly once.
func TestOverlappingRanges(t *testing.T) {
	const ranges, keys = 70, wideEvents + 100
	inBubble(t, Config{}, func(h *harness) {
		var streams []*Stream
		for i := range ranges {
			s := h.hub.NewStream(nil)
			s.Create(CreateRequest{KeyRange: base.KeyRange{Key: []byte("k"), End: fmt.Append(nil, "z", i)}})
			streams = append(streams, s)
		}
		var changes []change
		for i := range keys {
			changes = append(changes, put(fmt.Sprint("k", i), ""))
		}
		first, large, last := h.store.apply(put("k", "")), h.store.apply(changes...), h.store.apply(put("k", ""))
		passes := 0
		h.hub.mu.Lock()
		source := h.hub.cfg.Source
		h.hub.cfg.Source = func() SourceView { passes++; return source() }
		h.hub.mu.Unlock()
		h.hub.Publish(
			base.Batch{Revision: last.Revision, Events: append(append(first.Events, large.Events...), last.Events...)},
		)
		h.settle()
		if passes < (ranges-wideGroups)/passWide {
			t.Errorf("got %d passes, want at least %d", passes, (ranges-wideGroups)/passWide)
		}
		for i, s := range streams {
			if n := h.events(s); n != keys+2 {
				t.Errorf("stream %d got %d events, want %d", i, n, keys+2)
			}
		}
	})
}

// TestEqualWatchersShareAPass checks that even a large revision is read only once for equal watchers
// that resume together.
func TestEqualWatchersShareAPass(t *testing.T) {
	const watchers, keys = 3 * passWide, wideEvents + 1
	inBubble(t, Config{}, func(h *harness) {
		var streams []*Stream
		for range watchers {
			s := h.hub.NewStream(nil)
			s.Create(CreateRequest{KeyRange: prefix("k")})
			streams = append(streams, s)
		}
		var changes []change
		for i := range keys {
			changes = append(changes, put(fmt.Sprint("k", i), ""))
		}
		h.hub.Publish(base.Batch{Revision: h.store.apply(changes...).Revision}) // all become unsynced
		h.settle()
		held := h.hub.Stats().PendingBytes
		for _, s := range streams {
			if r := h.drainResponses(s)[1]; len(r.Events) != keys || held > int64(r.EventBytes+keys*eventBytes) {
				t.Fatalf("got %d events in %d bytes, want %d events in at least the %d bytes held",
					len(r.Events), r.EventBytes, keys, held)
			}
		}
	})
}
