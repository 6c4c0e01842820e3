package watch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/testing/fakeclock"
)

// harness is a hub on a fake store inside a synctest bubble. Its settle method waits until the hub has
// nothing left to do, and the bubble itself fails the test if a goroutine leaks.
type harness struct {
	t     *testing.T
	store *fakeStore
	hub   *Hub
	clock *fakeclock.Clock

	accounts []*memory.Account // must be empty at the end
}

// inBubble runs f with a harness and closes the hub afterwards.
func inBubble(t *testing.T, cfg Config, f func(h *harness)) {
	t.Helper()
	withBudget(t, cfg, 0, f)
}

// withBudget is like inBubble, with a running memory budget of the given size unless that is 0.
func withBudget(t *testing.T, cfg Config, total int64, f func(h *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		store := newFakeStore()
		clk := fakeclock.New(time.Unix(1_700_000_000, 0))
		cfg.Source, cfg.LocalSource, cfg.Clock = store.Acquire, store.AcquireLocal, clk
		if total > 0 {
			cfg.Memory = memory.New(memory.Config{Total: total, Clock: clk})
			go cfg.Memory.Run(t.Context())
		}
		h := &harness{t: t, store: store, hub: NewHub(cfg), clock: clk}
		h.hub.Start()
		f(h)
		h.hub.Close()
		if n := store.openViews(); n != 0 {
			t.Errorf("%d views were not released", n)
		}
		st := h.hub.Stats()
		for i, a := range h.accounts {
			if n := a.Held(); n != 0 {
				t.Errorf("account %d holds %d bytes after Close, want 0", i, n)
			}
		}
		if events, buffers := h.hub.events.used.Load(), h.hub.buffers.used.Load(); events != 0 || buffers != 0 {
			t.Errorf("the pools hold %d bytes of events and %d of buffers after Close, want 0", events, buffers)
		}
		if st.Streams != 0 || st.Watchers != 0 || st.SlowWatchers != 0 || st.PendingEvents != 0 || st.PendingBytes != 0 {
			t.Errorf("Stats() after Close = %+v, want no streams, watchers or pending events", st)
		}
	})
}

// account opens the account of a connection. The owner may be nil.
func (h *harness) account(client string, owner memory.Owner) *memory.Account {
	a := h.hub.cfg.Memory.Open(client, 0, owner)
	h.accounts = append(h.accounts, a)
	return a
}

// write applies one revision and publishes it.
func (h *harness) write(changes ...change) int64 {
	b := h.store.apply(changes...)
	h.hub.Publish(b)
	return b.Revision
}

func (h *harness) compact(rev int64) {
	h.store.compact(rev)
	h.hub.Compacted(rev)
}

func (h *harness) settle() { synctest.Wait() }

func prefix(p string) base.KeyRange {
	end := []byte(p)
	end[len(end)-1]++
	return base.KeyRange{Key: []byte(p), End: end}
}

func single(k string) base.KeyRange { return base.KeyRange{Key: []byte(k)} }

// drain waits until the hub is idle, takes everything that is queued, and prints it with one response
// per line.
func (h *harness) drain(s *Stream) []string {
	h.t.Helper()
	var lines []string
	for _, r := range h.drainResponses(s) {
		lines = append(lines, printResponse(h.t, r))
	}
	return lines
}

func (h *harness) drainResponses(s *Stream) []Response {
	h.t.Helper()
	var out []Response
	for {
		r, err := nextNow(s)
		if errors.Is(err, context.Canceled) {
			return out
		}
		if err != nil {
			h.t.Fatalf("Next: %v", err)
		}
		r.Events = append([][]byte(nil), r.Events...)
		out = append(out, r)
	}
}

// nextNow is like Next, but gives up once the hub is idle and nothing is queued.
func nextNow(s *Stream) (r Response, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		r, err = s.Next(ctx)
	}()
	synctest.Wait()
	cancel()
	<-done
	return r, err
}

// expect compares the queued responses with the expected lines.
func (h *harness) expect(s *Stream, want ...string) {
	h.t.Helper()
	h.compare(h.drain(s), want)
}

// expectByWatcher is like the expect method, but sorts the lines by watcher. Use it when the order between
// watchers is unspecified, as it is when several workers read history.
func (h *harness) expectByWatcher(s *Stream, want ...string) {
	h.t.Helper()
	h.compare(byWatcher(h.drain(s)), want)
}

func (h *harness) compare(lines, want []string) {
	h.t.Helper()
	got := strings.Join(lines, "\n")
	if wanted := strings.Join(want, "\n"); got != wanted {
		h.t.Errorf("responses:\n%s\nwanted:\n%s", got, wanted)
	}
}

// printResponse prints a response as "id@header: flags events".
func printResponse(t *testing.T, r Response) string {
	t.Helper()
	if size := len((&wire.WatchResponse{Events: r.Events}).AppendBody(nil)); r.EventBytes != size {
		t.Errorf("EventBytes is %d, the events take %d", r.EventBytes, size)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d@%d:", r.WatchID, r.HeaderRevision)
	if r.Created {
		b.WriteString(" created")
	}
	if r.Canceled {
		b.WriteString(" canceled")
	}
	if r.CompactRevision != 0 {
		fmt.Fprintf(&b, " compact=%d", r.CompactRevision)
	}
	if r.CancelReason != "" {
		fmt.Fprintf(&b, " reason=%q", r.CancelReason)
	}
	if r.Fragment {
		b.WriteString(" fragment")
	}
	if !r.Created && !r.Canceled && len(r.Events) == 0 {
		b.WriteString(" progress")
	}
	for _, raw := range r.Events {
		b.WriteString(" " + printEvent(decodeEvent(t, raw)))
	}
	return b.String()
}

func decodeEvent(t *testing.T, raw []byte) *mvccpb.Event {
	t.Helper()
	ev := &mvccpb.Event{}
	if err := proto.Unmarshal(raw, ev); err != nil {
		t.Fatalf("decoding event %x: %v", raw, err)
	}
	return ev
}

func printEvent(ev *mvccpb.Event) string {
	out := fmt.Sprintf("%s=%s/%d", ev.Kv.Key, ev.Kv.Value, ev.Kv.ModRevision)
	if ev.Type == mvccpb.Event_DELETE {
		out = fmt.Sprintf("-%s/%d", ev.Kv.Key, ev.Kv.ModRevision)
	}
	if ev.PrevKv != nil {
		out += fmt.Sprintf("(was %s/%d)", ev.PrevKv.Value, ev.PrevKv.ModRevision)
	}
	return out
}
