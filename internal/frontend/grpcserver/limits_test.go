package grpcserver

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
)

// TestTooManyStreams checks that a stream beyond the limit is rejected and can be tried again.
func TestTooManyStreams(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{MaxConcurrentStreams: 2})))
	for range 3 {
		client.call("/test.Inline/Wait", "")
	}
	wantIn(t, client.until("reset"), "reset 5 REFUSED_STREAM")
	client.must(client.fr.WriteRSTStream(1, http2.ErrCodeCancel))
	client.call("/test.Inline/Unary", "")
	client.until("headers 7 end=true")
}

// TestFloods checks that the connection ends with ENHANCE_YOUR_CALM.
func TestFloods(t *testing.T) {
	limits := Limits{ResetBurst: 50, ControlBurst: 50, MaxHeaderBytes: 1000}
	for name, send := range map[string]func(c *rawClient, i int) error{
		"resets by us": func(c *rawClient, i int) error {
			return c.fr.WriteWindowUpdate(c.call("/test.Inline/Wait", ""), 0)
		},
		"settings":   func(c *rawClient, _ int) error { return c.fr.WriteSettings() },
		"priorities": func(c *rawClient, _ int) error { return c.fr.WritePriority(1, http2.PriorityParam{}) },
		"unknown":    func(c *rawClient, _ int) error { return c.fr.WriteRawFrame(0xee, 0, 0, nil) },
		"empty data": func(c *rawClient, i int) error {
			if i == 0 {
				c.open(false, "/test.Inline/Unary")
			}
			return c.fr.WriteData(1, false, nil)
		},
		"continuations": func(c *rawClient, i int) error {
			if i == 0 {
				return c.fr.WriteRawFrame(http2.FrameHeaders, 0, 1, nil)
			}
			return c.fr.WriteContinuation(1, false, nil)
		},
		"header bytes": func(c *rawClient, i int) error {
			if i == 0 {
				return c.fr.WriteRawFrame(http2.FrameHeaders, 0, 1, nil)
			}
			return c.fr.WriteContinuation(1, false, make([]byte, 500))
		},
	} {
		t.Run(name, func(t *testing.T) {
			client := raw(t, listen(t, serverOf(t, Config{Limits: limits})))
			client.until("settings ack=false")
			ended := make(chan string, 1)
			go func() { ended <- client.until("goaway") }()
			for i := range 200 {
				if send(client, i) != nil {
					break
				}
			}
			wantIn(t, <-ended, "ENHANCE_YOUR_CALM")
		})
	}
}

// TestLongHeaders checks that a header list beyond the limit is rejected and not stored.
func TestLongHeaders(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{MaxHeaderBytes: 1000}})))
	client.call("/test.Inline/Unary", "", "long", strings.Repeat("x", 800))
	wantIn(t, client.until("reset"), "reset 1 FRAME_SIZE_ERROR")
	client.call("/test.Inline/Unary", "")
	client.until("headers 3 end=true")
}

// TestDeferredCalls checks that calls beyond the limit wait, stay in order and get a response.
func TestDeferredCalls(t *testing.T) {
	s := serverOf(t, Config{Limits: Limits{MaxInflight: 3}})
	var mu sync.Mutex
	var held []*Call
	var running, most atomic.Int64
	arrived := make(chan struct{}, 100)
	s.HandleUnary("/test.Inline/Hold", func(c *Call) {
		most.Store(max(most.Load(), running.Add(1)))
		mu.Lock()
		defer mu.Unlock()
		held = append(held, c)
		arrived <- struct{}{}
	})
	client := raw(t, listen(t, s))
	const calls = 20
	for i := range calls {
		client.call("/test.Inline/Hold", fmt.Sprint(i))
	}
	for range calls {
		<-arrived
		mu.Lock()
		c := held[0]
		held = held[1:]
		mu.Unlock()
		running.Add(-1)
		c.Reply(nil)
	}
	client.until(fmt.Sprintf("headers %d end=true", 2*calls-1))
	if most.Load() > 3 {
		t.Fatalf("%d calls ran at once, want at most 3", most.Load())
	}
}

// holding is a server whose calls wait until they are released.
type holding struct {
	*Server
	arrived chan *Call
	charge  int // bytes charged to each call
}

func holdingServer(t *testing.T, l Limits) *holding {
	h := &holding{Server: serverOf(t, Config{Limits: l}), arrived: make(chan *Call, 100)}
	h.HandleUnary("/test.Inline/Hold", func(c *Call) {
		c.Charge(h.charge)
		h.arrived <- c
	})
	return h
}

// none checks that no call reaches the handler by the time the server has handled a frame sent afterward.
func (h *holding) none(t *testing.T, client *rawClient) {
	t.Helper()
	client.must(client.fr.WritePing(false, [8]byte{1}))
	client.until("ping ack=true")
	if len(h.arrived) > 0 {
		t.Fatal("a call was started that should wait")
	}
}

// TestInflightBytes checks the limit on the size of requests in flight, including bytes added with Charge.
// One request may exceed it. Deferred calls stay in order and get a response.
func TestInflightBytes(t *testing.T) {
	t.Run("requests", func(t *testing.T) { inflightBytes(t, 10000, 0) })
	t.Run("charged", func(t *testing.T) { inflightBytes(t, 0, 10000) })
}

func inflightBytes(t *testing.T, size, charge int) {
	const calls = 9
	h := holdingServer(t, Limits{MaxInflightBytes: 2*(size+charge) + 1})
	h.charge = charge
	client := raw(t, listen(t, h.Server))
	for range calls {
		client.call("/test.Inline/Hold", strings.Repeat("x", size))
	}
	running := []*Call{<-h.arrived, <-h.arrived, <-h.arrived}
	h.none(t, client)
	for i := range calls {
		running[0].Reply(nil)
		client.until(fmt.Sprintf("headers %d end=true", 2*i+1))
		running = running[1:]
		if i+3 < calls {
			running = append(running, <-h.arrived)
			h.none(t, client)
		}
	}
	if n := h.inflight.Load(); n != 0 {
		t.Errorf("%d bytes are counted when nothing is in flight", n)
	}
}

// TestInflightShare checks the server-wide limit on bytes in flight. Calls wait only on connections that
// exceed their guaranteed share, and resume when earlier calls on the same connection get responses.
func TestInflightShare(t *testing.T) {
	const size, calls, total = 16000, 12, 4 * 16000
	h := holdingServer(t, Limits{TotalInflightBytes: total})
	address := listen(t, h.Server)
	greedy, modest := raw(t, address), raw(t, address)
	for range calls {
		greedy.call("/test.Inline/Hold", strings.Repeat("x", size))
	}
	var running []*Call
	for len(running)*size-guaranteedInflight < total {
		running = append(running, <-h.arrived)
	}
	h.none(t, greedy)
	id := modest.call("/test.Inline/Hold", strings.Repeat("x", size))
	(<-h.arrived).Reply(nil)
	modest.until(fmt.Sprintf("headers %d end=true", id))
	waiting := calls - len(running)
	for i := range calls {
		running[0].Reply(nil)
		greedy.until(fmt.Sprintf("headers %d end=true", 2*i+1))
		running = running[1:]
		if i < waiting {
			running = append(running, <-h.arrived)
		}
	}
	if n := h.inflight.Load(); n != 0 {
		t.Errorf("%d bytes are counted when nothing is in flight", n)
	}
}

// TestClientThatDoesNotRead checks that calls are deferred while too many response bytes are
// queued, and continue when the client reads.
func TestClientThatDoesNotRead(t *testing.T) {
	const respBytes, calls = 100000, 100
	s := serverOf(t, Config{Memory: budgetOf(t, 50*respBytes)})
	var started atomic.Int64
	s.HandleUnary("/test.Inline/Large", func(c *Call) {
		started.Add(1)
		c.ReplyBuffer(mem.SliceBuffer(make([]byte, respBytes)))
	})
	client := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	for range calls {
		client.call("/test.Inline/Large", "")
	}
	client.must(client.fr.WritePing(false, [8]byte{0: 7}))
	client.until("ping ack=true")
	if n := started.Load(); n > 35 {
		t.Fatalf("%d calls were started although nothing is read", n)
	}
	client.must(client.fr.WriteWindowUpdate(0, 1<<30))
	client.must(client.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}))
	client.awaitEnds(calls)
}

// TestOnDrain checks that OnDrain calls its function when the client has read.
func TestOnDrain(t *testing.T) {
	s := serverOf(t, Config{})
	streams := make(chan *Stream, 1)
	s.HandleStream("/test.Inline/Feed", func(st *Stream) (StreamHandler, error) {
		streams <- st
		return &echoStream{s: st}, nil
	})
	client := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1000})
	id := client.open(false, "/test.Inline/Feed")
	st := <-streams
	if err := st.Send(make([]byte, 5000)); err != nil {
		t.Fatal(err)
	}
	drained := make(chan struct{})
	st.OnDrain(2000, func() { close(drained) })
	client.until(fmt.Sprintf("data %d", id))
	if n := st.Queued(); n != 4005 {
		t.Fatalf("Queued() = %d, want 4005", n)
	}
	select {
	case <-drained:
		t.Fatal("OnDrain was called too early")
	default:
	}
	client.must(client.fr.WriteWindowUpdate(id, 2500))
	<-drained
	again := make(chan struct{})
	st.OnDrain(1<<20, func() { close(again) })
	<-again
	st.Finish(status.Error(codes.Aborted, "enough"))
	client.must(client.fr.WriteWindowUpdate(id, 5000))
	wantIn(t, client.until("headers 1 end=true"), "grpc-message=enough")
}

// TestReplies checks that Flush sends the responses of several connections.
func TestReplies(t *testing.T) {
	s := serverOf(t, Config{})
	calls := make(chan *Call, 10)
	s.HandleUnary("/test.Inline/Hold", func(c *Call) { calls <- c })
	l := listen(t, s)
	a, b := raw(t, l), raw(t, l)
	for _, c := range []*rawClient{a, b, a} {
		c.call("/test.Inline/Hold", "")
	}
	var r Replies
	for range 2 {
		r.Reply(<-calls, []byte("x"))
	}
	r.Fail(<-calls, status.Error(codes.Aborted, "no"))
	r.Flush()
	a.until("headers 1 end=true")
	a.until("headers 3 end=true")
	b.until("headers 1 end=true")
}

// TestClientThatTakesFewHeaders checks that a stream is reset if its response headers are too large, and that
// later responses can still be decoded.
func TestClientThatTakesFewHeaders(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})), http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: 20})
	client.call("/test.Inline/Unary", "")
	wantIn(t, client.until("reset"), "reset 1 INTERNAL_ERROR")
	client.must(client.fr.WriteSettings(http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: 1000}))
	for range 2 {
		id := client.call("/test.Inline/Unary", "")
		wantIn(t, client.until(fmt.Sprintf("headers %d end=true", id)), "end=true grpc-status=0")
	}
}

// TestClientWithoutTable checks that the server uses no dynamic table if the client has none.
func TestClientWithoutTable(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})), http2.Setting{ID: http2.SettingHeaderTableSize, Val: 0})
	client.fr.ReadMetaHeaders.SetMaxDynamicTableSize(0)
	for range 3 {
		id := client.call("/test.Inline/Unary", "")
		wantIn(t, client.until(fmt.Sprintf("headers %d end=true", id)), "end=true grpc-status=0")
	}
}

// TestManyLongMessages checks that deferred long messages arrive one after the other.
func TestManyLongMessages(t *testing.T) {
	_, cc := start(t, Config{Memory: budgetOf(t, 12<<20)})
	in := value(strings.Repeat("x", 300<<10))
	ctx := testContext(t)
	var calls sync.WaitGroup
	for i := range 60 {
		calls.Go(func() {
			out := new(bytesValue)
			if err := cc.Invoke(ctx, unaryMethods[i%len(unaryMethods)], in, out); err != nil || len(out.Value) != len(in.Value) {
				t.Errorf("got %d bytes, %v; want %d bytes", len(out.Value), err, len(in.Value))
			}
		})
	}
	calls.Wait()
}
