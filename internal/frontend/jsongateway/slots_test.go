package jsongateway

import (
	"io"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"keelson/internal/server/caller"
)

// TestSlots checks that an object waits only while the slots for its own size class are taken.
func TestSlots(t *testing.T) {
	for _, row := range []struct {
		name                             string
		taken, requestBytes, resultBytes int
		chunked, wantWait                bool
	}{
		{"small request", largeBytes, largeBytes / 2, 0, false, false},
		{"large request", largeBytes, largeBytes, 0, false, true},
		{"large request of unknown length", largeBytes, largeBytes, 0, true, true},
		{"large request during huge ones", hugeBytes, hugeBytes / 2, 0, false, false},
		{"huge request", hugeBytes, hugeBytes, 0, false, true},
		{"small response", largeBytes, 0, largeBytes / 2, false, false},
		{"large response", largeBytes, 0, largeBytes, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGateway(t, invoker{respond: func() caller.Response {
				return caller.Response{Bytes: encodedList(1, row.resultBytes)}
			}}, 2*hugeBytes)
			taken := make([]slot, cap(g.slots.large))
			for i := range taken {
				taken[i] = g.slots.take(row.taken)
			}
			r := requestFrom(t, nil, "/v3/kv/range", strings.NewReader(`{"key":"`+strings.Repeat("a", row.requestBytes)+`"}`))
			if row.chunked {
				r.ContentLength = -1
			}
			var done atomic.Bool
			go func() {
				g.ServeHTTP(httptest.NewRecorder(), r)
				done.Store(true)
			}()
			synctest.Wait()
			if waits := !done.Load(); waits != row.wantWait {
				t.Errorf("%s: waits for a slot: %v, want %v", row.name, waits, row.wantWait)
			}
			for i := range taken {
				taken[i].release()
			}
			synctest.Wait()
			if !done.Load() || len(g.slots.large)+len(g.slots.huge) != 0 {
				t.Errorf("%s: it still waits, or it has kept its slot", row.name)
			}
		})
	}
}

func TestStalledRequestHoldsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newGateway(t, nil, hugeBytes)
		rest, client := io.Pipe()
		ended := make(chan error)
		go func() {
			begin := strings.NewReader(`{"name":"` + strings.Repeat("a", 2*largeBytes))
			r := requestReader{gateway: m, ctx: t.Context(), body: io.MultiReader(begin, rest), length: -1}
			_, err := r.next()
			ended <- err
		}()
		synctest.Wait()
		if len(m.slots.large) != 0 {
			t.Error("a request holds a slot while it waits for its client")
		}
		_ = client.Close()
		if err := <-ended; err == nil || len(m.slots.large) != 0 {
			t.Errorf("truncated request: got error %v with %d slots taken, want an error and no slots taken",
				err, len(m.slots.large))
		}
	})
}
