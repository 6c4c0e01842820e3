package jsongateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"keelson/internal/base/clock"
	"keelson/internal/server/caller"
	"keelson/internal/testing/fakeclock"
)

// awaitPool waits until cond, which is called with the pool's lock held, returns true.
func awaitPool(t *testing.T, p *pool, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); runtime.Gosched() {
		p.mu.Lock()
		ok := cond()
		p.mu.Unlock()
		if ok {
			return
		}
	}
	t.Fatalf("timed out waiting until %s", what)
}

// fill takes all the memory of a pool.
func fill(t *testing.T, p *pool) *grant {
	t.Helper()
	g, err := p.acquire(t.Context(), p.size)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// postLater sends a request in the background and delivers its status, or its error.
func postLater(url string, body io.Reader) <-chan string {
	status := make(chan string, 1)
	go func() {
		resp, err := http.Post(url, "application/json", body)
		if err != nil {
			status <- err.Error()
			return
		}
		defer resp.Body.Close()
		status <- resp.Status
	}()
	return status
}

func paddedRange(padding int) string { return `{"key":"YWI="` + strings.Repeat(" ", padding) + `}` }

func TestSlowClientIsEvictedOnlyWhenOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(clock.Real{}, 100)
		var evicted atomic.Bool
		paused := fill(t, p)
		paused.startTransfer(100, func() { evicted.Store(true) })
		wait := func(d time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			_, _ = p.acquire(ctx, 1) // this call times out
		}
		wait(stallTime - time.Second)
		<-time.After(time.Hour) // virtual time
		wait(evictInterval / 2)
		if evicted.Load() {
			t.Fatal("the client was evicted although nobody waited for long after it was overdue")
		}
		wait(2 * evictInterval)
		if !evicted.Load() {
			t.Error("the overdue client was not evicted while another one waited")
		}
	})
}

// Far more large requests than fit into the budget are all served, whether or not their length is
// known in advance.
func TestBurstOfLargeRequests(t *testing.T) {
	_, g, url := newTestGateway(t)
	pools := []*pool{g.budget.requests, g.budget.hugeRequests}
	held := []*grant{fill(t, pools[0]), fill(t, pools[1])}
	var statuses []<-chan string
	for range 10 {
		for _, padding := range []int{2000, 30_000} {
			request := paddedRange(padding)
			statuses = append(statuses,
				postLater(url+"/v3/kv/range", strings.NewReader(request)),
				postLater(url+"/v3/kv/range", io.MultiReader(strings.NewReader(request))))
		}
	}
	if got := <-postLater(url+"/v3/kv/range", strings.NewReader(paddedRange(0))); got != "200 OK" {
		t.Errorf("small request while the budget is used up: got %s, want 200 OK", got)
	}
	for i, p := range pools {
		awaitPool(t, p, "requests wait", func() bool { return p.waiting >= 10 })
		held[i].release()
	}
	for _, status := range statuses {
		if got := <-status; got != "200 OK" {
			t.Errorf("large request: got %s, want 200 OK", got)
		}
	}
	for _, p := range pools {
		fill(t, p) // nothing has leaked
	}
}

func TestUnfinishedRequestsAreEvicted(t *testing.T) {
	_, g, url := newTestGateway(t)
	clk := fakeclock.New(time.Unix(100, 0))
	p := g.budget.hugeRequests
	p.mu.Lock()
	p.clock = clk
	p.mu.Unlock()
	const stalled = poolMessages / clientMessages
	for range stalled {
		c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprintf(c, "POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: 30000\r\n\r\n{%1000s", "")
	}
	awaitPool(t, p, "the pool is used up", func() bool { return len(p.timed) == stalled })
	clk.Advance(stallTime)
	status := postLater(url+"/v3/kv/range", strings.NewReader(paddedRange(30_000)))
	awaitPool(t, p, "the next request waits", func() bool { return p.waiting == 1 })
	clk.Advance(evictInterval)
	if got := <-status; got != "200 OK" {
		t.Errorf("request behind stalled ones: got %s, want 200 OK", got)
	}
}

func TestResponseWaitsForMemory(t *testing.T) {
	for _, announced := range []bool{false, true} {
		announce := func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			if announced {
				_ = grpc.SendHeader(ctx, metadata.Pairs(caller.SizeHeader, "1000"))
			}
			return handle(ctx, r)
		}
		_, g, url := newTestGateway(t, grpc.UnaryInterceptor(announce))
		if !announced {
			g.budget.free = 0
		}
		p := g.budget.responses
		held := fill(t, p)
		var releasing sync.WaitGroup
		releasing.Go(func() {
			defer held.release()
			awaitPool(t, p, "the response waits", func() bool { return p.waiting == 1 })
		})
		resp, body := post(t, url+"/v3/kv/range", paddedRange(0))
		releasing.Wait()
		if resp.StatusCode != http.StatusOK || resp.Header.Get("Grpc-Metadata-"+caller.SizeHeader) != "" {
			t.Errorf("announced %v: got %s %v %s, want 200 without the size header", announced, resp.Status, resp.Header, body)
		}
		fill(t, p) // nothing has leaked
	}
}

// deadlineRecorder counts the deadlines that a handler sets.
type deadlineRecorder struct {
	http.ResponseWriter
	deadlines *atomic.Int64
}

func (d deadlineRecorder) SetReadDeadline(time.Time) error  { d.deadlines.Add(1); return nil }
func (d deadlineRecorder) SetWriteDeadline(time.Time) error { d.deadlines.Add(1); return nil }
func (d deadlineRecorder) Unwrap() http.ResponseWriter      { return d.ResponseWriter }

// A watcher may pause for any length of time, because no timer runs while memory is available.
func TestWatcherHasNoDeadlines(t *testing.T) {
	_, g, _ := newTestGateway(t)
	var deadlines atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.ServeHTTP(deadlineRecorder{w, &deadlines}, r)
	}))
	defer server.Close()
	request := `{"create_request":{"start_revision":200000}` + strings.Repeat(" ", 2000) + `}`
	resp, err := http.Post(server.URL+"/v3/watch", "application/json", strings.NewReader(request))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := bufio.NewReader(resp.Body).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	if n := deadlines.Load(); n != 0 {
		t.Errorf("got %d deadlines, want none", n)
	}
}

// TestFormIsCounted checks that a body counts toward the budget when the library reads it as a form.
func TestFormIsCounted(t *testing.T) {
	_, g, url := newTestGateway(t)
	_, body := post(t, url+"/v3/kv/range", strings.Repeat("a", int(g.budget.maxRequest)+1),
		"Content-Type: application/x-www-form-urlencoded", "X-HTTP-Method-Override: POST")
	if want := strings.ReplaceAll(errTooLong.Error(), " ", ""); !strings.Contains(body, want) {
		t.Errorf("got %.200s, want %s", body, want)
	}
}

// TestObjectsAreCounted checks that nested objects count toward the budget, because an empty object
// takes far more memory than its three bytes.
func TestObjectsAreCounted(t *testing.T) {
	_, g, url := newTestGateway(t)
	objects := strings.Repeat("{},", int(g.budget.maxRequest)/messageBytes)
	_, body := post(t, url+"/v3/kv/txn", `{"compare":[`+objects+"{}]}")
	if want := strings.ReplaceAll(errTooLong.Error(), " ", ""); !strings.Contains(body, want) {
		t.Errorf("got %.200s, want %s", body, want)
	}
}
