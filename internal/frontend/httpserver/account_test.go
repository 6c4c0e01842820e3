package httpserver

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// runBudget returns a running budget. The tests of this file run in a synctest bubble, so its clock is fake.
func runBudget(t *testing.T, total int64) *memory.Budget {
	b := memory.New(memory.Config{Total: total, Clock: clock.Real{}})
	go b.Run(t.Context())
	return b
}

// serveCharged serves a handler on in-memory connections, and returns a function that opens one.
func serveCharged(t *testing.T, b *memory.Budget, h http.HandlerFunc) (dial func() net.Conn) {
	l := newQueue(&net.TCPAddr{})
	f := Serve(l, FrontConfig{HTTP: h, GRPC: discardAll, Memory: b, Clock: clock.Real{}, Logger: zap.NewNop()})
	t.Cleanup(func() {
		_ = f.Shutdown(t.Context()) // the context has ended, so connections are closed
		// net/http sleeps before it closes a connection with unread input, and fake time stops when the test ends.
		<-time.After(time.Second)
	})
	return func() net.Conn {
		near, far := net.Pipe()
		t.Cleanup(func() { near.Close() })
		l.put(far)
		return near
	}
}

func discardAll(l net.Listener) error {
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go io.Copy(io.Discard, c)
	}
}

func held(b *memory.Budget) (bytes int64) {
	synctest.Wait()
	for _, n := range b.Stats().ByPurpose {
		bytes += n
	}
	return bytes
}

func TestConnectionIsCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := runBudget(t, 1<<30)
		dial := serveCharged(t, b, func(_ http.ResponseWriter, r *http.Request) {
			if memory.FromContext(r.Context()) == nil {
				t.Error("the request has no account, want its connection's")
			}
		})
		check := func(when string, least, most int64) {
			t.Helper()
			if got := held(b); got < least || got > most {
				t.Errorf("%s: %d bytes are charged, want %d to %d", when, got, least, most)
			}
		}
		c := dial()
		accepted, idle := int64(memory.Resident(acceptedBytes)), int64(memory.Resident(httpBytes))
		check("before the first byte", accepted, accepted)
		fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: x\r\n"+strings.Repeat("abc:\n", 10000))
		check("during 10,000 header lines", 10000*headerLineBytes, 11000*headerLineBytes)
		fmt.Fprint(c, "\r\n")
		if _, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil {
			t.Fatal(err)
		}
		check("after the response", idle, idle)
		c.Close()
		check("after the connection", 0, 0)
		fmt.Fprint(dial(), preface)
		check("once gRPC has the connection", 0, 0)
	})
}

// TestStalledClients checks which clients lose their connection when another client needs the memory they hold.
func TestStalledClients(t *testing.T) {
	const upload, download = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100000000\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
	for _, row := range []struct {
		name, request string
		perSecond     int
		wait          time.Duration
		wantReset     bool
	}{
		{"slow start of an upload", upload, 100, 10 * time.Second, false},
		{"trickling upload", upload, 100, 30 * time.Second, true},
		{"steady upload", upload, 1 << 20, 30 * time.Second, false},
		{"paused download", download, 0, 10 * time.Second, false},
		{"trickling download", download, 100, 30 * time.Second, true},
		{"steady download", download, 1 << 20, 30 * time.Second, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := runBudget(t, 1<<20)
				c := serveCharged(t, b, holdAndTransfer)()
				fmt.Fprint(c, row.request)
				synctest.Wait()
				other := b.Open("other", 0, nil).Reserve(memory.Requests)
				defer other.Close()
				granted := make(chan struct{})
				other.GrowLater(2<<20, func() { close(granted) })
				go keepWaiting(t.Context(), other)
				for range row.wait / time.Second {
					<-time.After(time.Second) // the clock is fake
					if piece := make([]byte, row.perSecond); row.request == upload {
						c.Write(piece)
					} else {
						io.ReadFull(c, piece)
					}
				}
				if got := b.Stats().Resets > 0; got != row.wantReset {
					t.Errorf("after %v, the connection was reset: %v, want %v", row.wait, got, row.wantReset)
				}
				if row.wantReset {
					<-granted
				}
			})
		})
	}
}

// keepWaiting asks for memory again and again, as the other clients of a busy member do.
func keepWaiting(ctx context.Context, r *memory.Reservation) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(50 * time.Millisecond):
			r.TryGrow(2 << 20)
		}
	}
}

// holdAndTransfer overdraws the budget, reads the request, and sends a response without an end.
func holdAndTransfer(w http.ResponseWriter, r *http.Request) {
	res := memory.Reserve(r.Context(), memory.Requests)
	defer res.Close()
	err := res.Grow(r.Context(), 2<<20)
	if err == nil {
		_, err = io.Copy(io.Discard, r.Body)
	}
	for piece := make([]byte, 1<<20); err == nil; {
		_, err = w.Write(piece)
	}
}

// unread is a response writer that simulates a client that does not read.
type unread struct {
	*httptest.ResponseRecorder
	gone chan struct{}
}

func (u unread) Write(b []byte) (int, error) {
	<-u.gone
	return len(b), nil
}

// TestUnreadPages checks that a client with too many unread pages waits, while others do not.
func TestUnreadPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total, pageBytes = 4 << 20, 100 << 10
		b := runBudget(t, total)
		h := newCostlyPages().limit(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Write(make([]byte, pageBytes))
		}))
		request := func(a *memory.Account) *http.Request {
			return httptest.NewRequestWithContext(memory.NewContext(t.Context(), a), "GET", "/", nil)
		}
		greedy, gone := b.Open("greedy", 0, nil), make(chan struct{})
		for range 100 {
			go h.ServeHTTP(unread{httptest.NewRecorder(), gone}, request(greedy))
			synctest.Wait()
		}
		if got := held(b); got < total/2 || got > total {
			t.Errorf("100 unread pages hold %d bytes, want most of the budget of %d and no more", got, total)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, request(b.Open("other", 0, nil)))
		if w.Body.Len() != pageBytes {
			t.Errorf("another client got %d bytes, want %d", w.Body.Len(), pageBytes)
		}
		close(gone)
		if got := held(b); got != 0 {
			t.Errorf("%d bytes are held after all pages were read, want 0", got)
		}
	})
}
