package jsongateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/server/caller"
)

// invoker implements the unary methods of Services with a function.
type invoker struct {
	Services
	respond func() caller.Response
}

func (i invoker) Invoke(context.Context, string, []byte) (caller.Response, metadata.MD, error) {
	return i.respond(), nil, nil
}

// source is a caller.RangeSource.
type source struct {
	io.Reader
	size int
}

func (s source) Size() int  { return s.size }
func (source) Count() int64 { return 0 }
func (source) Close()       {}

func runBudget(t *testing.T, total int64) *memory.Budget {
	b := memory.New(memory.Config{Total: total, Clock: clock.Real{}})
	go b.Run(t.Context())
	return b
}

func requestFrom(t *testing.T, a *memory.Account, path string, body io.Reader) *http.Request {
	return httptest.NewRequestWithContext(memory.NewContext(t.Context(), a), http.MethodPost, path, body)
}

func encodedList(keys, valueBytes int) []byte {
	kv := &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, valueBytes)}
	one, _ := proto.Marshal(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{kv}})
	return bytes.Repeat(one, keys)
}

// pausedClient is a response writer that blocks until resume is closed.
type pausedClient struct {
	*httptest.ResponseRecorder
	resume chan struct{}
}

func (c pausedClient) Write(p []byte) (int, error) {
	<-c.resume
	return c.ResponseRecorder.Write(p)
}

// TestListIsConvertedWhileItIsSent checks that a client that pauses leaves the list unread and holds one buffer.
func TestListIsConvertedWhileItIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := bytes.NewReader(encodedList(4, 1<<20))
		g := newGateway(t, invoker{respond: func() caller.Response {
			return caller.Response{Source: source{list, list.Len()}}
		}}, testMessageBytes)
		account := runBudget(t, 1<<30).Open("client", 0, nil)
		w := pausedClient{httptest.NewRecorder(), make(chan struct{})}
		go g.ServeHTTP(w, requestFrom(t, account, "/v3/kv/range", http.NoBody))
		synctest.Wait()
		if read, held := int(list.Size())-list.Len(), account.Held(); read > pieceBytes || held != pieceBytes+windowBytes {
			t.Errorf("during the pause, %d bytes were read and %d held, want one piece and one buffer", read, held)
		}
		close(w.resume)
		synctest.Wait()
		var got pb.RangeResponse
		err := unmarshalOptions.Unmarshal(w.Body.Bytes(), &got)
		if err != nil || len(got.Kvs) != 4 || account.Held() != 0 {
			t.Errorf("got %d keys and error %v with %d bytes held, want 4 keys and nothing held",
				len(got.Kvs), err, account.Held())
		}
	})
}

// TestListNeverWaitsForMemory checks that a response is sent while somebody else has used up the budget.
func TestListNeverWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, list := runBudget(t, 1<<20), encodedList(4, 1<<20)
		other := b.Open("other", 1<<20, nil).Reserve(memory.Requests)
		if err := other.Grow(t.Context(), 1<<30); err != nil {
			t.Fatal(err)
		}
		g := newGateway(t, invoker{respond: func() caller.Response {
			return caller.Response{Source: source{bytes.NewReader(list), len(list)}}
		}}, testMessageBytes)
		w := httptest.NewRecorder()
		g.ServeHTTP(w, requestFrom(t, b.Open("client", 0, nil), "/v3/kv/range", http.NoBody))
		var got pb.RangeResponse
		if err := unmarshalOptions.Unmarshal(w.Body.Bytes(), &got); err != nil || len(got.Kvs) != 4 {
			t.Errorf("got %d keys and error %v, want 4 keys", len(got.Kvs), err)
		}
	})
}

// TestFailingSource checks that a damaged list yields an error or a broken connection, but never a shorter list.
func TestFailingSource(t *testing.T) {
	list := encodedList(100, 10<<10)
	for _, good := range []int{100, len(list) / 2} {
		web := httptest.NewServer(newGateway(t, invoker{respond: func() caller.Response {
			r := io.MultiReader(bytes.NewReader(list[:good]), iotest.ErrReader(errors.New("damaged")))
			return caller.Response{Source: source{r, len(list)}}
		}}, testMessageBytes))
		defer web.Close()
		resp, err := http.Post(web.URL+"/v3/kv/range", "", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		reported := resp.StatusCode == http.StatusInternalServerError && bytes.Contains(body, []byte("damaged"))
		if early := good < pieceBytes; reported != early || (err == nil) != early {
			t.Errorf("failure after %d bytes: got status %d and read error %v, want status 500 if it is early, "+
				"and a read error otherwise", good, resp.StatusCode, err)
		}
	}
}

// TestLargeRequestsWaitForMemory sends far more than the budget at once, in each of the ways to read a request.
func TestLargeRequestsWaitForMemory(t *testing.T) {
	const total, clients = 4 << 20, 20
	value := `{"value":"` + strings.Repeat("YWFh", 100<<10) + `"}`
	for name, body := range map[string]func() io.Reader{
		"direct":         func() io.Reader { return strings.NewReader(value) },
		"unknown length": func() io.Reader { return io.MultiReader(strings.NewReader(value)) },
		"protojson":      func() io.Reader { return strings.NewReader(`{"x":null,` + value[1:]) },
	} {
		synctest.Test(t, func(t *testing.T) {
			b, release := runBudget(t, total), make(chan struct{})
			g := newGateway(t, invoker{respond: func() caller.Response {
				<-release
				return caller.Response{}
			}}, 2<<20)
			var served sync.WaitGroup
			for range clients {
				served.Go(func() {
					w, r := httptest.NewRecorder(), requestFrom(t, b.Open("host", 0, nil), "/v3/kv/put", body())
					r.Header.Set("Authorization", "ann")
					g.ServeHTTP(w, r)
					if w.Code != http.StatusOK {
						t.Errorf("%s: got status %d, want 200", name, w.Code)
					}
				})
			}
			synctest.Wait()
			if s := b.Stats(); s.Waiting == 0 || s.ByClient["ann"] < total/2 || s.ByClient["ann"] > 2*total {
				t.Errorf("%s: %d requests wait and clients hold %v, want some to wait and ann to hold about %d",
					name, s.Waiting, s.ByClient, total)
			}
			close(release)
			served.Wait()
			if held := b.Stats().ByClient["ann"]; held != 0 {
				t.Errorf("%s: %d bytes are held at the end, want 0", name, held)
			}
		})
	}
}

// TestCostlyBodiesWait checks that forms and tiny nested objects wait for what they cost once they are decoded.
func TestCostlyBodiesWait(t *testing.T) {
	for name, body := range map[string]string{
		"form":    "a=" + strings.Repeat("b", 1<<20),
		"objects": `{"x":null,"success":[{}` + strings.Repeat(",{}", 10000) + `]}`,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := runBudget(t, 2<<20)
			overdrawn := b.Open("other", 0, nil).ReserveArrival()
			if err := overdrawn.Grow(t.Context(), 1<<30); err != nil {
				t.Fatal(err)
			}
			g := newGateway(t, invoker{respond: func() caller.Response { return caller.Response{} }}, 2<<20)
			r := requestFrom(t, b.Open("client", 0, nil), "/v3/kv/txn", strings.NewReader(body))
			if name == "form" {
				r.Header.Set("X-HTTP-Method-Override", "POST")
				r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			}
			go g.ServeHTTP(httptest.NewRecorder(), r)
			synctest.Wait()
			if waiting := b.Stats().Waiting; waiting != 1 {
				t.Errorf("%s: %d requests wait for memory, want 1", name, waiting)
			}
			overdrawn.Close()
			synctest.Wait()
		})
	}
}

// silentStream is a stream, and the Services that open it. It never responds. Send blocks if paused is true.
type silentStream struct {
	Services
	ctx    context.Context
	paused bool
}

func (s silentStream) Open(context.Context, string, func()) (caller.Stream, error) { return s, nil }
func (silentStream) CloseSend(error)                                               {}
func (silentStream) Ready() bool                                                   { return false }
func (silentStream) Close()                                                        {}

func (s silentStream) Send([]byte) error {
	if s.paused {
		<-s.ctx.Done()
	}
	return s.ctx.Err()
}

func (s silentStream) Recv() (caller.Response, error) {
	<-s.ctx.Done()
	return caller.Response{}, io.EOF
}

// openBody returns a body of unknown length that yields text and then blocks until the test ends.
func openBody(t *testing.T, text string) io.Reader {
	return io.MultiReader(strings.NewReader(text), readerFunc(func([]byte) (int, error) {
		<-t.Context().Done()
		return 0, io.EOF
	}))
}

func liveHeap() int64 {
	synctest.Wait()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestOpenStreamsKeepOnlyWhatIsCharged compares the heap with the account while streams stay open.
func TestOpenStreamsKeepOnlyWhatIsCharged(t *testing.T) {
	const streams = 20
	start := `{"create_request":{"key":"` + strings.Repeat("YWFh", 64<<10)
	for name, text := range map[string]string{
		"unfinished object": start,
		"invalid object":    start + "\n",
		"complete object":   start + `"}}`,
		"read ahead":        strings.Repeat(" ", 256<<10) + "{}" + start,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGateway(t, silentStream{ctx: t.Context(), paused: name == "read ahead"}, 2<<20)
				account := runBudget(t, 1<<30).Open("client", 0, nil)
				before := liveHeap()
				for range streams {
					go g.ServeHTTP(httptest.NewRecorder(), requestFrom(t, account, "/v3/watch", openBody(t, text)))
				}
				if kept, held := liveHeap()-before, account.Held(); kept > 2*held {
					t.Errorf("the streams keep %d bytes, want about the %d that are charged", kept, held)
				}
			})
		})
	}
}

// TestUnfinishedObjectKeepsItsTurn checks that a complete object does not let the next one of its stream turn
// an overdraft into an ordinary charge, after which any number of streams could overdraw the budget.
func TestUnfinishedObjectKeepsItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams = 3
		start := `{"create_request":{"key":"` + strings.Repeat("YWFh", 64<<10)
		g, b := newGateway(t, silentStream{ctx: t.Context()}, 2<<20), runBudget(t, 1<<20)
		for range streams {
			r := requestFrom(t, b.Open("client", 0, nil), "/v3/watch", openBody(t, start+`"}}`+start))
			go g.ServeHTTP(httptest.NewRecorder(), r)
		}
		<-time.After(2 * streams * memory.OverdraftTime) // the clock is fake
		synctest.Wait()
		if waiting := b.Stats().Waiting; waiting != streams-1 {
			t.Errorf("%d streams wait for memory, want %d", waiting, streams-1)
		}
	})
}
