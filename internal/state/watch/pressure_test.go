package watch

import (
	"fmt"
	"strings"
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

// TestLargeHistoryWaits checks that a client that repeatedly requests a large revision holds little more
// than the total limit, that another client can still read a short history, and that no event is lost.
func TestLargeHistoryWaits(t *testing.T) {
	const total, size = 1 << 20, 300_000
	inBubble(t, Config{TotalBytes: total}, func(h *harness) {
		h.write(put("large", strings.Repeat("v", size)))
		h.write(put("small", "v"))
		var greedy []*Stream
		for range 20 {
			s := h.hub.NewStream("greedy")
			s.Create(CreateRequest{KeyRange: single("large"), StartRev: 1})
			h.settle()
			greedy = append(greedy, s)
		}
		if held := h.hub.Stats().PendingBytes; held < total || held > total+size+100 {
			t.Errorf("PendingBytes = %d, want %d to %d", held, total, total+size+100)
		}
		other := h.hub.NewStream("other")
		other.Create(CreateRequest{KeyRange: single("small"), StartRev: 1})
		h.expect(other, "0@3: created", "0@3: small=v/3")
		for i, s := range greedy {
			if n := h.events(s); n != 1 {
				t.Errorf("stream %d got %d events, want 1", i, n)
			}
		}
	})
}

// TestStalledStreams checks that streams are ended only under pressure and only if they do not read,
// and that a large response is charged until it has been sent.
func TestStalledStreams(t *testing.T) {
	const size = 600_000
	inBubble(t, Config{TotalBytes: 1 << 20}, func(h *harness) {
		var queued, taken, reading owner
		streams := map[*owner]*Stream{}
		for _, o := range []*owner{&queued, &taken, &reading} {
			streams[o] = h.hub.NewServedStream(NewReadyList(), o, o)
			streams[o].Create(CreateRequest{KeyRange: single("k")})
		}
		take := func(o *owner) (more bool) {
			_, more, _ = streams[o].Take(make([]Response, 10), maxInt)
			return more
		}
		blocking := h.hub.NewStream(nil)
		blocking.Create(CreateRequest{KeyRange: single("k")})
		write := func() {
			h.write(put("k", strings.Repeat("v", size)))
			h.settle()
			for take(&reading) {
			}
		}
		wait := func() {
			for range 3 {
				h.clock.Advance(stallTime)
				h.settle()
			}
		}
		write()
		take(&taken)
		wait()
		if queued.stalled || taken.stalled {
			t.Error("a stream was ended as stalled without memory pressure")
		}
		write()
		wait()
		if !queued.stalled || !taken.stalled || reading.stalled {
			t.Errorf("stalled: queued = %v, taken = %v, reading = %v; want true, true, false",
				queued.stalled, taken.stalled, reading.stalled)
		}
		if _, err := nextNow(blocking); err != ErrClosed {
			t.Errorf("Next on the blocking stream: error = %v, want ErrClosed", err)
		}
		streams[&queued].Close()
		if held := h.hub.Stats().PendingBytes; held < 2*size {
			t.Errorf("%d bytes are held while the first response is sent", held)
		}
	})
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
			if r := h.drainResponses(s)[1]; len(r.Events) != keys || held > int64(r.EventBytes) {
				t.Fatalf("got %d events in %d bytes, want %d events in at least the %d bytes held",
					len(r.Events), r.EventBytes, keys, held)
			}
		}
	})
}

// TestStateOfClients checks that watchers are rejected beyond their client's share, across its streams.
func TestStateOfClients(t *testing.T) {
	const limit = 1 << 20
	inBubble(t, Config{ClientsBytes: limit}, func(h *harness) {
		create := func(s *Stream, keyBytes int) bool {
			s.Create(CreateRequest{KeyRange: single(strings.Repeat("k", keyBytes)), ProgressNotify: true})
			all := h.drainResponses(s)
			return all[len(all)-1].CancelReason == ""
		}
		const large = limit/clientShare - 1000
		first, second := h.hub.NewStream(0), h.hub.NewStream(0)
		if !create(first, large) || create(second, 2000) {
			t.Error("two streams do not have one share")
		}
		for id := range int64(100) {
			first.Cancel(id)
			if !create(first, large) {
				t.Fatal("a canceled watcher still counts toward the limit")
			}
		}
		if n := len(first.notifiers) + len(first.ahead); n > 4 {
			t.Errorf("the stream retains %d watchers, want at most 4", n)
		}
		for client := 1; client <= clientShare; client++ {
			if got := create(h.hub.NewStream(client), large); got != (client < clientShare) {
				t.Errorf("client %d: watcher created = %v, want %v", client, got, client < clientShare)
			}
		}
		if small := h.hub.NewStream("small"); !create(small, 3000) || small.IsOverLimit() {
			t.Error("a small client is rejected for the others")
		}
		if first.IsOverLimit() {
			t.Error("watchers count as unread responses")
		}
		for range limit/clientShare/controlBytes + 1 {
			first.Progress()
		}
		if !second.IsOverLimit() {
			t.Error("unread responses do not count toward the limit")
		}
		first.Close()
		if second.IsOverLimit() {
			t.Error("a closed stream still counts toward the limit")
		}
	})
}
