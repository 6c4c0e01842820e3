package grpcserver

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
)

// Most of these tests run in a synctest bubble. Time passes there only when every goroutine waits, so a client that is
// merely short of CPU time never looks stalled.

// pass lets virtual time pass.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// held returns how many bytes a budget holds for all purposes.
func held(b *memory.Budget) (bytes int64) {
	for _, n := range b.Stats().ByPurpose {
		bytes += n
	}
	return bytes
}

// burst describes honest clients that make many calls at once.
type burst struct {
	conns, calls, size int
	commit             time.Duration // how long a handler takes
	minPerCommit       int           // how many calls must run at once on average
}

func TestBurstsSucceed(t *testing.T) {
	for name, b := range map[string]burst{
		"100 KB on one connection":   {1, 5000, 100_000, 5 * time.Millisecond, 20},
		"100 KB on 50 connections":   {50, 2000, 100_000, 5 * time.Millisecond, 10},
		"1.5 MB on 50 connections":   {50, 200, 1_500_000, 5 * time.Millisecond, 2},
		"1.5 MB with slow commits":   {50, 50, 1_500_000, 3 * time.Second, 2},
		"larger than the budget":     {3, 3, 20 << 20, 5 * time.Millisecond, 0},
		"small on one connection":    {1, 50_000, 100, 5 * time.Millisecond, 200},
		"small on 100 connections":   {100, 20_000, 100, 5 * time.Millisecond, 200},
		"election, 100 connections":  {100, 10_000, 100, 5 * time.Second, 200},
		"election, 250 connections":  {250, 10_000, 100, 5 * time.Second, 200},
		"small with a long election": {1, 5000, 100, 10 * time.Second, 200},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() {
				b.calls = max(b.conns, b.calls/5)
			}
			inBubble(t, b.run)
		})
	}
}

func (b burst) run(t *testing.T) {
	budget := budgetOf(t, 32<<20)
	s := serverOf(t, Config{Memory: budget, MaxRecvBytes: 32 << 20})
	executed := make([]atomic.Int32, b.calls)
	s.HandleUnary("/test.Inline/Put", func(c *Call) {
		msg := c.Message()
		executed[binary.BigEndian.Uint32(msg)].Add(1)
		time.AfterFunc(b.commit, func() { c.Reply(nil) })
	})
	l := listen(t, s)
	var clients []*grpc.ClientConn
	for range b.conns {
		clients = append(clients, dial(t, l))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	filler, start := make([]byte, b.size), time.Now()
	var calls sync.WaitGroup
	var failed atomic.Int64
	for i := range b.calls {
		calls.Go(func() {
			req := mem.BufferSlice{mem.SliceBuffer(binary.BigEndian.AppendUint32(nil, uint32(i))), mem.SliceBuffer(filler)}
			err := clients[i%b.conns].Invoke(ctx, "/test.Inline/Put", req, nil, grpc.ForceCodecV2(bufferCodec{}))
			if err == nil {
				return
			}
			if n := failed.Add(1); n == 1 {
				t.Errorf("call %d: got %v, want no error", i, err)
			}
		})
	}
	calls.Wait()
	if n := failed.Load(); n > 0 {
		t.Fatalf("%d calls failed, want none; the budget counts %+v", n, budget.Stats().Counts)
	}
	for i := range executed {
		if n := executed[i].Load(); n != 1 {
			t.Fatalf("call %d was executed %d times, want once", i, n)
		}
	}
	counts := budget.Stats().Counts
	// Many connections together can fill the budget with their first requests. Their clients see no error.
	if counts.Resets > 0 || counts.Evictions > 0 && b.conns == 1 {
		t.Errorf("the budget counts %+v, want no resets, and no eviction of a lone connection", counts)
	}
	perCommit := b.calls * int(b.commit) / int(time.Since(start))
	t.Logf("%d calls per commit, %+v", perCommit, counts)
	if perCommit < b.minPerCommit {
		t.Errorf("%d calls ran at once on average, want at least %d", perCommit, b.minPerCommit)
	}
}

// bufferCodec sends buffers without copying them, so that thousands of large calls need little memory in the client.
type bufferCodec struct{}

func (bufferCodec) Marshal(v any) (mem.BufferSlice, error) { return v.(mem.BufferSlice), nil }
func (bufferCodec) Unmarshal(mem.BufferSlice, any) error   { return nil }
func (bufferCodec) Name() string                           { return "proto" }

func TestStreamLimitGrowsWithOpenStreams(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, cc := start(t, Config{Memory: budgetOf(t, 8<<20)})
		ctx, cancel := context.WithCancel(testContext(t))
		headroom := s.streamHeadroom(0)
		for range 5 * headroom {
			echoOnce(t, open(t, cc, ctx, "/test.Inline/Bidi"), "x")
		}
		grown := charged(s, memory.Connections)
		cancel()
		pass(2 * time.Duration(shrinkAfter))
		if got, want := grown-charged(s, memory.Connections), 4*headroom*slotBytes; got < want {
			t.Errorf("the table of streams gave back %d bytes after the streams closed, want at least %d", got, want)
		}
	})
}

func echoOnce(t *testing.T, cs grpc.ClientStream, text string) {
	t.Helper()
	if err := cs.SendMsg(value(text)); err != nil {
		t.Fatal(err)
	}
	got := new(bytesValue)
	if err := cs.RecvMsg(got); err != nil || string(got.Value) != text {
		t.Fatalf("echo of %d bytes: got %d bytes, %v; want the same bytes", len(text), len(got.Value), err)
	}
}

// Calls that wait for a lock fill the connection's share. The call that releases the lock must still start.
func TestBlockedCallsDoNotStopTheReleasingCall(t *testing.T) {
	t.Run("the account must wait", func(t *testing.T) { blockAndRelease(t, 65, memory.Wait) })
	t.Run("the account is full", func(t *testing.T) { blockAndRelease(t, 78, memory.Full) })
}

// blockAndRelease fills the given percentage of the budget with parked calls, and then makes the call that ends them.
func blockAndRelease(t *testing.T, percent int, want memory.Pressure) {
	inBubble(t, func(t *testing.T) {
		const total = 8 << 20
		s := serverOf(t, Config{Memory: budgetOf(t, total)})
		released := make(chan struct{})
		s.HandleUnary("/test.Inline/Lock", func(c *Call) {
			c.Park()
			c.Go(func(ctx context.Context) {
				select {
				case <-released:
				case <-ctx.Done():
				}
				c.Reply(nil)
			})
		})
		s.HandleUnary("/test.Inline/Unlock", func(c *Call) {
			if got := c.Memory().Pressure(); got != want {
				t.Errorf("the blocked calls caused pressure %d, want %d", got, want)
			}
			close(released)
			c.Reply(nil)
		})
		cc, ctx := dial(t, listen(t, s)), testContext(t)
		var calls sync.WaitGroup
		call := func(method string) {
			if err := cc.Invoke(ctx, method, value(""), new(bytesValue)); err != nil {
				t.Errorf("%s: got %v, want no error", method, err)
			}
		}
		for range total * percent / 100 / (memory.Resident(callBytes) + streamBytes + slotBytes) {
			calls.Go(func() { call("/test.Inline/Lock") })
		}
		pass(20 * time.Second)
		call("/test.Inline/Unlock")
		calls.Wait()
	})
}

// blockOverdraft has an arriving request of another client overdraw the budget until the returned function is called.
func blockOverdraft(t *testing.T, a *memory.Account) (release func()) {
	r := a.ReserveArrival()
	if err := r.Grow(t.Context(), 1<<30); err != nil {
		t.Fatal(err)
	}
	return r.Close
}

func TestKeepWindowFlowsWhileThrottled(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 32<<20)
		s, opened := heldStreams(t, Config{Memory: budget})
		cc, ctx := dial(t, listen(t, s)), testContext(t)
		renewals := open(t, cc, ctx, "/test.Inline/Held")
		(<-opened).KeepWindow()
		release := blockOverdraft(t, occupy(t, budget, 86))
		done := make(chan error, 1)
		go func() { done <- cc.Invoke(ctx, "/test.Inline/Unary", value(string(pattern(1<<20))), new(bytesValue)) }()
		pass(time.Second)
		for range 200 { // several windows
			echoOnce(t, renewals, string(pattern(1500)))
		}
		if len(done) > 0 {
			t.Fatalf("the large call ended with %v although there is no memory, want it to wait", <-done)
		}
		release()
		if err := <-done; err != nil {
			t.Errorf("the large call: got %v, want no error", err)
		}
	})
}

// The window shrinks and grows again at any point of a message, and no client gets stuck or is reset.
func TestWindowChangesDuringMessages(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 256<<20)
		_, cc := start(t, Config{Memory: budget})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var clients sync.WaitGroup
		for i := range 12 {
			cs := open(t, cc, ctx, []string{"/test.Inline/Bidi", "/test.Echo/Bidi"}[i%2])
			clients.Go(func() {
				for n := range 40 {
					text := string(pattern((i + 12*n) * 7919 % 150_000 >> (n % 4 * 2)))
					echoOnce(t, cs, text)
					if err := cc.Invoke(ctx, unaryMethods[n%len(unaryMethods)], value(text), new(bytesValue)); err != nil {
						t.Errorf("a call of %d bytes: got %v, want no error", len(text), err)
					}
					<-time.After(50 * time.Millisecond) // virtual time
				}
			})
		}
		for range 8 {
			other := occupy(t, budget, 86)
			<-time.After(100 * time.Millisecond) // virtual time
			other.Close()
			<-time.After(150 * time.Millisecond) // virtual time
		}
		clients.Wait()
		if budget.Stats().Waits == 0 {
			t.Error("no message had to wait, want some to")
		}
	})
}

// A message that fitted into its window when it began needs more window once SETTINGS has reduced it.
func TestMessageBecomesLongWhenWindowShrinks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 32<<20)
		client := raw(t, listen(t, serverOf(t, Config{Memory: budget})))
		const sent = 16_000
		message := framed(string(pattern(2 * sent)))
		id := client.open(false, "/test.Inline/Unary")
		client.must(client.fr.WriteData(id, false, message[:sent]))
		client.roundTrip()
		occupy(t, budget, 86)
		client.open(false, "/test.Inline/Bidi") // makes the connection notice the pressure
		want := fmt.Sprint("window ", id, " ", len(message)-throttledWindowBytes)
		wantIn(t, client.until(fmt.Sprint("window ", id)), want)
	})
}

// A client that has not seen the smaller window yet may use the usual one.
func TestOldWindowStaysValid(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 32<<20)
		release := blockOverdraft(t, occupy(t, budget, 86))
		client := raw(t, listen(t, serverOf(t, Config{Memory: budget})))
		id := client.open(false, "/test.Inline/Unary")
		message := framed(string(pattern(4*maxFrameBytes - prefixBytes)))
		for at := 0; at < len(message); at += maxFrameBytes {
			client.must(client.fr.WriteData(id, at == 3*maxFrameBytes, message[at:at+maxFrameBytes]))
		}
		wantNoReset(t, "while the request waits for memory", client.roundTrip())
		release()
		client.must(client.fr.WriteWindowUpdate(0, 1<<20))
		_, end := client.body(id, 1<<20)
		wantIn(t, end, "grpc-status=0")
	})
}

// largeServer has methods that respond with 1 MiB. Get is read-only and Swap is not.
func largeServer(t *testing.T, budget *memory.Budget) *Server {
	s, resp := serverOf(t, Config{Memory: budget}), make([]byte, 1<<20)
	s.HandleUnary("/test.Inline/Swap", func(c *Call) { c.ReplyBuffer(mem.SliceBuffer(resp)) })
	s.HandleUnary("/test.Inline/Get", func(c *Call) {
		c.SetReadOnly()
		c.ReplyBuffer(mem.SliceBuffer(resp))
	})
	return s
}

// keepAsking has another client ask for memory in vain until the test ends.
func keepAsking(t *testing.T, budget *memory.Budget) {
	a := budget.Open("a client in need", 0, nil)
	t.Cleanup(a.Close)
	go func() {
		for t.Context().Err() == nil {
			a.TryGrow(memory.Responses, int(budget.Total()))
			select {
			case <-time.After(50 * time.Millisecond): // virtual time
			case <-t.Context().Done():
			}
		}
	}()
}

// frames returns the frames that the server has sent. The client must be able to wait longer than the usual patience.
func (c *rawClient) frames() string {
	c.must(c.nc.SetReadDeadline(time.Now().Add(patience)))
	return c.roundTrip()
}

func wantNoReset(t *testing.T, when, frames string) {
	t.Helper()
	if strings.Contains(frames, "reset") || !strings.HasSuffix(frames, "7700000000000000") {
		t.Fatalf("%s: got frames\n%s\nwant an open connection and no reset", when, frames)
	}
}

func TestStalledStreamsAreResetOnlyForOthers(t *testing.T) {
	for name, c := range map[string]struct {
		stall    func(c *rawClient)
		spared   time.Duration // how long the streams survive while another client needs memory
		wantCode string
	}{
		"reader": {func(c *rawClient) { c.call("/test.Inline/Get", "") }, 15 * time.Second, "REFUSED_STREAM"},
		"writer": {func(c *rawClient) { c.call("/test.Inline/Swap", "") }, 55 * time.Second, "INTERNAL_ERROR"},
		"uploader": {func(c *rawClient) {
			c.must(c.fr.WriteData(c.open(false, "/test.Inline/Swap"), false, framed(string(pattern(500_000)))[:100]))
		}, 15 * time.Second, "REFUSED_STREAM"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				budget := budgetOf(t, 16<<20)
				client := raw(t, listen(t, largeServer(t, budget)), noWindow)
				for range 20 {
					c.stall(client)
				}
				pass(10 * time.Minute)
				wantNoReset(t, "a lone client", client.frames())
				if got, limit := held(budget), budget.Total()*3/4; got < limit/2 || got > limit {
					t.Errorf("a lone client holds %d bytes, want between %d and %d", got, limit/2, limit)
				}
				keepAsking(t, budget)
				pass(c.spared)
				wantNoReset(t, "before the patience has run out", client.frames())
				pass(10 * time.Second)
				wantIn(t, client.frames(), "reset 1 "+c.wantCode)
			})
		})
	}
}

// A call that blocks must not protect a connection forever whose client does not read the socket.
func TestBlockedSocketIsClosedDespiteRunningWrite(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 16<<20)
		s := largeServer(t, budget)
		client := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 30})
		client.must(client.fr.WriteWindowUpdate(0, 1<<30))
		client.call("/test.Inline/Wait", "")
		client.call("/test.Inline/Get", "")
		synctest.Wait()
		occupy(t, budget, 86)
		pass(time.Duration(writePatience) / 2)
		if charged(s, memory.Connections) == 0 {
			t.Fatal("the connection was closed early, want it to wait for the running write")
		}
		pass(time.Duration(writePatience))
		if got := charged(s, memory.Connections); got != 0 {
			t.Errorf("the connection still holds %d bytes, want it to be closed", got)
		}
	})
}

func TestEvictionSparesStartedWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 16<<20)
		commit := make(chan struct{})
		post := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-commit })
		s := serverOf(t, Config{Memory: budget, HTTP: post, Limits: Limits{MaxInflight: 1}})
		s.HandleUnary("/test.Inline/Put", func(c *Call) {
			c.Go(func(context.Context) {
				<-commit
				c.Reply(nil)
			})
		})
		client := raw(t, listen(t, s))
		client.open(true, "/put", "content-type", "")
		client.roundTrip()
		client.call("/test.Inline/Put", "")
		client.call("/test.Inline/Put", "") // deferred
		client.open(false, "/test.Inline/Bidi")
		client.roundTrip()
		occupy(t, budget, 96)
		wantIn(t, client.until("goaway"), "goaway 7 NO_ERROR")
		pass(time.Duration(evictPatience) / 2)
		close(commit)
		rest := client.until("")
		for _, want := range []string{
			"headers 1 end=true :status=200", "headers 3 end=true grpc-status=0",
			"reset 5 REFUSED_STREAM", "reset 7 INTERNAL_ERROR", io.EOF.Error(),
		} {
			wantIn(t, rest, want)
		}
	})
}

// A client that outruns the settings is refused, but it has made no error, so its connection stays open.
func TestRefusalsAreNoFlood(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := serverOf(t, Config{Memory: budgetOf(t, 1<<20), Limits: Limits{ResetBurst: 10, ConnWindowBytes: 4 << 10}})
		client := raw(t, listen(t, s))
		for range 1000 {
			client.call("/test.Inline/Wait", "")
		}
		got := client.roundTrip()
		wantIn(t, got, "reset 1999 REFUSED_STREAM")
		wantIn(t, got, "ping ack=true")
	})
}

func TestPausedStreamDoesNotStopCalls(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s, opened := heldStreams(t, Config{Memory: budgetOf(t, 8<<20)})
		cc, ctx := dial(t, listen(t, s)), testContext(t)
		open(t, cc, ctx, "/test.Inline/Held")
		for st := <-opened; st.Memory().Pressure() == memory.None; synctest.Wait() {
			if err := st.Send(make([]byte, 200<<10)); err != nil {
				t.Fatal(err)
			}
		}
		for range 100 {
			if err := cc.Invoke(ctx, "/test.Inline/Unary", value("x"), new(bytesValue)); err != nil {
				t.Fatalf("a call next to a paused stream: got %v, want no error", err)
			}
		}
	})
}

// A call whose request overdraws the budget may ask for more, and loses its turn if it blocks.
func TestOverdraftOfRunningCall(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 32<<20)
		other := occupy(t, budget, 86)
		s, grown := serverOf(t, Config{Memory: budget}), make(chan error, 1)
		s.HandleUnary("/test.Inline/Lock", func(c *Call) {
			c.Go(func(ctx context.Context) {
				r := memory.Reserve(ctx, memory.Responses)
				grown <- r.Grow(ctx, 1<<30)
				r.Close()
				<-ctx.Done()
				c.Fail(ctx.Err())
			})
		})
		cc := dial(t, listen(t, s))
		go func() {
			_ = cc.Invoke(t.Context(), "/test.Inline/Lock", value(string(pattern(100_000))), new(bytesValue))
		}()
		synctest.Wait()
		if len(grown) == 0 {
			t.Fatal("the handler waits for the overdraft of its own request, want it to get memory")
		}
		start := time.Now()
		blockOverdraft(t, other)
		if got := time.Since(start); got < memory.OverdraftTime || got > 2*memory.OverdraftTime {
			t.Errorf("the next request got its turn after %v of virtual time, want about %v", got, memory.OverdraftTime)
		}
	})
}

// Each case makes the server hold far more than the client has sent or has left to read.
func TestHiddenMemoryIsCharged(t *testing.T) {
	const size = 1 << 20
	for name, hold := range map[string]func(t *testing.T, c *rawClient){
		"a response that was read but for one byte": func(_ *testing.T, c *rawClient) {
			c.must(c.fr.WriteWindowUpdate(0, 2*size))
			id := c.call("/test.Inline/Get", "")
			c.must(c.fr.WriteWindowUpdate(id, size+prefixBytes-1))
			c.until("data 1 end=false 4 bytes")
		},
		"a message whose sender waits": func(_ *testing.T, c *rawClient) {
			id := c.open(false, "/test.Echo/Bidi")
			encoded, err := proto.Marshal(value(string(pattern(3 * size / 5))))
			c.must(err)
			for range 2 { // the first is queued
				message := framed(string(encoded))
				c.must(c.fr.WriteData(id, false, message[:100]))
				synctest.Wait()
				for part := range slices.Chunk(message[100:], maxFrameBytes) {
					c.must(c.fr.WriteData(id, false, part))
				}
				synctest.Wait()
			}
		},
		"a long compressed request": func(t *testing.T, c *rawClient) {
			message := gzipped(t, string(make([]byte, 2*size)))
			id := c.open(false, "/test.Inline/Unary", "grpc-encoding", "gzip")
			c.must(c.fr.WriteData(id, false, message[:100]))
			c.until("window 1")
			c.must(c.fr.WriteData(id, false, message[100:]))
		},
		"the last frame of a registered stream": func(t *testing.T, c *rawClient) {
			id := c.open(false, "/test.Echo/Bidi", "grpc-encoding", "gzip")
			c.must(c.fr.WriteData(id, false, framed("\x0a\x04wait")))
			c.must(c.fr.WriteData(id, true, gzipped(t, string(make([]byte, size)))))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				budget := budgetOf(t, 32<<20)
				s := largeServer(t, budget)
				s.cfg.Limits.StreamWindowBytes = 1500 // less than 2 MiB of compressed zeros
				client := raw(t, listen(t, s), noWindow)
				hold(t, client)
				wantNoReset(t, "after the requests", client.roundTrip())
				synctest.Wait() // a compressed message expands only once its handler has read the previous one
				if got := held(budget); got < size {
					t.Errorf("the connection is charged %d bytes, want at least %d", got, size)
				}
			})
		})
	}
}

func TestClientThatIgnoresItsWindowIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 32<<20)
		s := serverOf(t, Config{Memory: budget})
		client := raw(t, listen(t, s))
		start := framed(string(pattern(1 << 20)))[:maxFrameBytes]
		send := func(streams int) string {
			for range streams {
				client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary"), false, start))
			}
			return client.roundTrip()
		}
		client.roundTrip()
		s.mu.conns.memory.Add(memory.Watches, 25<<20) // the account is full
		defer s.mu.conns.memory.Add(memory.Watches, -25<<20)
		wantNoReset(t, "within one window of the connection", send(s.cfg.Limits.ConnWindowBytes/maxFrameBytes))
		wantIn(t, send(maxPending/2), "REFUSED_STREAM")
	})
}

func TestEvictionEndsBlockedWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 16<<20)
		s := serverOf(t, Config{Memory: budget})
		client := raw(t, listen(t, s))
		client.call("/test.Inline/Wait", "")
		client.roundTrip()
		occupy(t, budget, 96)
		pass(2 * time.Duration(evictPatience))
		if got := charged(s, memory.Connections); got != 0 {
			t.Errorf("the evicted connection still holds %d bytes, want it to be closed", got)
		}
	})
}

func TestEvictionDoesNotWaitForParkedCalls(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		budget := budgetOf(t, 16<<20)
		s := serverOf(t, Config{Memory: budget})
		s.HandleUnary("/test.Inline/Lock", func(c *Call) {
			c.Park()
			c.OnAbandon(c.Fail)
		})
		client := raw(t, listen(t, s))
		client.call("/test.Inline/Lock", "")
		client.roundTrip()
		occupy(t, budget, 96)
		pass(time.Second)
		if got := charged(s, memory.Connections); got != 0 {
			t.Errorf("the evicted connection still holds %d bytes after a second, want it to be closed", got)
		}
	})
}

// A client cannot repeat a large request transparently, so streams that were on their way must be kept.
func TestStreamsOnTheirWayAreNotRefused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := serverOf(t, Config{Memory: budgetOf(t, 32<<20)})
		client := raw(t, listen(t, s))
		client.roundTrip()
		s.mu.conns.memory.Add(memory.Watches, 25<<20) // the account is full
		defer s.mu.conns.memory.Add(memory.Watches, -25<<20)
		send := func(streams int) string {
			for range streams {
				client.open(false, "/test.Inline/Unary")
			}
			return client.roundTrip()
		}
		wantNoReset(t, "a little beyond the new limit", send(3*maxPending))
		wantIn(t, send(500), "REFUSED_STREAM")
	})
}

// Registered handlers may wait indefinitely, as for a lock. If their requests counted as work in flight, they would
// stop every other call on the connection, which may be a proxy's.
func TestWaitingHandlersAreNotInFlight(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := serverOf(t, Config{Limits: Limits{MaxInflightBytes: 1000}})
		wait := func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		s.RegisterService(&grpc.ServiceDesc{
			ServiceName: "test.Lock",
			HandlerType: (*any)(nil),
			Methods:     []grpc.MethodDesc{{MethodName: "Lock", Handler: wait}},
		}, nil)
		cc, ctx := dial(t, listen(t, s)), testContext(t)
		go cc.Invoke(ctx, "/test.Lock/Lock", value(string(pattern(2000))), new(bytesValue))
		pass(time.Second)
		callCtx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := cc.Invoke(callCtx, "/test.Echo/Unary", value("x"), new(bytesValue)); err != nil {
			t.Errorf("a call next to a waiting call: got %v, want no error", err)
		}
	})
}

func TestPrepaidResponseLargerThanTheBudget(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 12 << 20
		budget := budgetOf(t, 8<<20)
		s := serverOf(t, Config{Memory: budget})
		list := func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			SetPrepaid(ctx)
			reserved := memory.Reserve(ctx, memory.Responses)
			context.AfterFunc(ctx, reserved.Close)
			return value(string(pattern(size))), reserved.Grow(ctx, size)
		}
		methods := []grpc.MethodDesc{{MethodName: "List", Handler: list}}
		s.RegisterService(&grpc.ServiceDesc{ServiceName: "test.Lists", Methods: methods}, nil)
		got := new(bytesValue)
		err := dial(t, listen(t, s)).Invoke(testContext(t), "/test.Lists/List", got, got, grpc.MaxCallRecvMsgSize(2*size))
		if evictions := budget.Stats().Evictions; err != nil || len(got.Value) != size || evictions > 0 {
			t.Errorf("got %d bytes, error %v and %d evictions, want %d bytes only", len(got.Value), err, evictions, size)
		}
	})
}
