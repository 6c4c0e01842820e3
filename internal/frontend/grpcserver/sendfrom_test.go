package grpcserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/testing/fakeclock"
)

// still returns a Config that uses the clock clk and sends no keepalive pings.
func still(clk *fakeclock.Clock) Config {
	const never = 100_000 * time.Hour
	return Config{
		Clock:             clk,
		KeepAliveInterval: never,
		KeepAliveTimeout:  never,
		SourcesPinFiles:   func() bool { return true },
	}
}

// fromOn is like fromServer, but takes a Config and a single source.
func fromOn(t *testing.T, cfg Config, size int, src Source) *Server {
	s := serverOf(t, cfg)
	s.HandleUnary("/test.Inline/From", func(c *Call) {
		c.Go(func(context.Context) {
			if err := c.ReplyFrom(size, src, func() {}); err != nil {
				c.Fail(err)
			}
		})
	})
	return s
}

// body reads a stream's data to the end. After each frame it grants as much window as the step argument says.
func (c *rawClient) body(id uint32, step uint32) (data []byte, end string) {
	c.t.Helper()
	for {
		f, err := c.fr.ReadFrame()
		if err != nil {
			c.t.Fatalf("ReadFrame after %d bytes: %v", len(data), err)
		}
		switch f := f.(type) {
		case *http2.DataFrame:
			data = append(data, f.Data()...)
			c.must(c.fr.WriteWindowUpdate(id, step))
		case *http2.MetaHeadersFrame:
			if f.StreamEnded() {
				return data, describe(f)
			}
		case *http2.RSTStreamFrame:
			return data, describe(f)
		}
	}
}

func pattern(n int) []byte { return bytes.Repeat([]byte("0123456789abcdefghi"), n/19+1)[:n] }

// A client may grant one byte at a time. Then even the message prefix is split.
func TestReplyFromOneByteAtATime(t *testing.T) {
	want := pattern(8 << 10)               // together with the call, more than an account always gets
	for _, percent := range []int{0, 86} { // the response is queued as a whole, or sent in chunks
		cfg := still(fakeclock.New(epoch()))
		cfg.Memory = budgetOf(t, 32<<20)
		occupy(t, cfg.Memory, percent)
		src := newTestSource(bytes.NewReader(want))
		c := raw(t, listen(t, fromOn(t, cfg, len(want), src)), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1})
		data, end := c.body(c.call("/test.Inline/From", ""), 1)
		wantIn(t, end, "grpc-status=0")
		if !bytes.Equal(data, framed(string(want))) {
			t.Fatalf("body = %q, want the framed message %q", data, want)
		}
		src.onlyOnce(t)
	}
}

// If the client grants no window for a while, a short remainder is read in full and the source is
// closed. The client still gets the complete message.
func TestReplyFromSlowClient(t *testing.T) {
	clk := fakeclock.New(epoch())
	want := pattern(3 * chunkBytes / 2)
	src := newTestSource(bytes.NewReader(want))
	c := raw(t, listen(t, fromOn(t, still(clk), len(want), src)))
	c.must(c.fr.WriteWindowUpdate(0, 1<<20))
	id := c.call("/test.Inline/From", "")
	c.until("headers")
	stop := keepMoving(clk, time.Duration(slowAfter))
	src.onlyOnce(t)
	stop()
	data, end := c.body(id, 1<<18)
	wantIn(t, end, "grpc-status=0")
	if !bytes.Equal(data, framed(string(want))) {
		t.Fatalf("got %d bytes that differ from the expected message", len(data))
	}
}

// Short responses and short remainders are read in full only as far as memory allows. The other
// sources wait. All responses eventually arrive.
func TestReplyFromManySlow(t *testing.T) {
	for _, size := range []int{3 * restBytes / 4, 7 * shortBytes / 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { replyFromManySlow(t, size) })
	}
}

func replyFromManySlow(t *testing.T, size int) {
	const calls = 5
	clk, want := fakeclock.New(epoch()), pattern(size)
	cfg := still(clk)
	const fixedBytes = calls * (streamBytes + callBytes)
	cfg.Memory = budgetOf(t, (fixedBytes+5*size/2)*100/60) // a lone client waits at 60%
	s := serverOf(t, cfg)
	running, allRunning := make(chan *Call, calls), make(chan struct{})
	closed := make(chan struct{}, calls)
	s.HandleUnary("/test.Inline/From", func(c *Call) {
		c.Go(func(context.Context) {
			running <- c
			<-allRunning
			src := newTestSource(bytes.NewReader(want))
			src.closed = closed
			if err := c.ReplyFrom(size, src, func() {}); err != nil {
				c.Fail(err)
			}
		})
	})
	c := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	for range calls {
		c.call("/test.Inline/From", "")
	}
	var all []*Call
	until := func(is func(c *Call) bool) {
		for _, call := range all {
			for done := false; !done; runtime.Gosched() {
				call.conn.mu.Lock()
				done = is(call)
				call.conn.mu.Unlock()
			}
		}
	}
	for range calls {
		all = append(all, <-running)
	}
	close(allRunning)
	until(func(c *Call) bool { return c.timer.stallAt != 0 || c.response.ended })
	clk.Advance(time.Duration(slowAfter + granularity))
	until(func(c *Call) bool { return c.timer.stallResets || c.response.ended })
	if n := len(closed); n != 2 {
		t.Errorf("%d remainders were read, want the 2 that fit", n)
	}
	c.must(c.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}))
	c.must(c.fr.WriteWindowUpdate(0, 1<<30))
	for ended, bytes := 0, 0; ended < calls; {
		f, err := c.fr.ReadFrame()
		c.must(err)
		switch f := f.(type) {
		case *http2.DataFrame:
			bytes += len(f.Data())
		case *http2.MetaHeadersFrame:
			if f.StreamEnded() {
				ended++
			}
		case *http2.RSTStreamFrame:
			t.Fatalf("got frame %s, want no stream to be reset", describe(f))
		}
		if ended == calls && bytes != calls*(prefixBytes+size) {
			t.Errorf("got %d bytes of data, want %d", bytes, calls*(prefixBytes+size))
		}
	}
}

// gated is a source that blocks before it returns its first byte.
type gated struct {
	*testSource
	started, gate chan struct{}
	once          sync.Once
}

func (g *gated) Read(b []byte) (int, error) {
	g.once.Do(func() { close(g.started); <-g.gate })
	return g.testSource.Read(b)
}

// SETTINGS may reduce the window after a chunk was made for it. The chunk is sent when there is
// window again.
func TestReplyFromWindowTakenAway(t *testing.T) {
	want := pattern(3 * chunkBytes)
	src := &gated{
		testSource: newTestSource(bytes.NewReader(want)),
		started:    make(chan struct{}),
		gate:       make(chan struct{}),
	}
	l := listen(t, fromOn(t, still(fakeclock.New(epoch())), len(want), src))
	c := raw(t, l, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
	c.must(c.fr.WriteWindowUpdate(0, 4<<20))
	c.until("settings ack=true")
	id := c.call("/test.Inline/From", "")
	<-src.started
	c.must(c.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}))
	seen := c.until("settings ack=true")
	close(src.gate)
	for i := range 2 { // more would exceed maxGranted
		c.must(c.fr.WritePing(false, [8]byte{0: byte(i)}))
		seen += c.until("ping ack=true")
	}
	if strings.Contains(seen, "data") {
		t.Fatalf("got frames:\n%s\nwant no data while the flow control window is closed", seen)
	}
	c.must(c.fr.WriteWindowUpdate(id, 1<<20))
	data, end := c.body(id, 1<<16)
	wantIn(t, end, "grpc-status=0")
	if !bytes.Equal(data, framed(string(want))) {
		t.Fatalf("got %d bytes that differ from the expected message", len(data))
	}
	src.onlyOnce(t)
}

// However many long responses a connection has, few chunks are made before the client reads.
func TestReplyFromBounded(t *testing.T) {
	const calls, size = 20, 10 * chunkBytes
	sources := make(chan *testSource, calls)
	l := listen(t, fromServer(t, func() (int, *testSource) {
		src := newTestSource(bytes.NewReader(make([]byte, size)))
		sources <- src
		return size, src
	}))
	c := raw(t, l, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 30})
	c.must(c.fr.WriteWindowUpdate(0, 1<<30))
	var list []*testSource
	for range calls {
		c.call("/test.Inline/From", "")
		list = append(list, <-sources)
	}
	c.until("data")
	c.must(c.nc.Close())
	read := 0
	for _, src := range list {
		src.onlyOnce(t)
		for len(src.reads) > 0 {
			read += <-src.reads
		}
	}
	// One chunk may be in the buffers of the connection.
	if read > maxGranted+chunkBytes {
		t.Errorf("%d bytes were read from the source, want at most %d", read, maxGranted+chunkBytes)
	}
}

// Long and short responses share a connection. All arrive complete.
func TestReplyFromManyAtOnce(t *testing.T) {
	message := func(n byte) []byte {
		m, _ := proto.Marshal(value(string(bytes.Repeat([]byte{n}, 5*chunkBytes/2+int(n)*999))))
		return m
	}
	s := serverOf(t, Config{})
	s.HandleUnary("/test.Inline/From", func(c *Call) {
		in := new(bytesValue)
		_ = proto.Unmarshal(c.Message(), in)
		m := message(in.Value[0])
		c.Go(func(context.Context) {
			if err := c.ReplyFrom(len(m), newTestSource(bytes.NewReader(m)), func() {}); err != nil {
				c.Fail(err)
			}
		})
	})
	cc := dial(t, listen(t, s))
	var all sync.WaitGroup
	for i := range byte(12) {
		all.Go(func() {
			out := new(bytesValue)
			if err := cc.Invoke(testContext(t), "/test.Inline/From", value(string([]byte{i})), out); err != nil {
				t.Error(err)
			} else if got, _ := proto.Marshal(out); !bytes.Equal(got, message(i)) {
				t.Errorf("response %d has the wrong content", i)
			}
		})
		all.Go(func() {
			for n := range 20 {
				text := fmt.Sprint(i, n)
				out := new(bytesValue)
				if err := cc.Invoke(
					testContext(t),
					"/test.Inline/Unary",
					value(text),
					out,
				); err != nil ||
					string(out.Value) != text {
					t.Errorf("echo of %q = %q, %v; want the same text", text, out.Value, err)
				}
			}
		})
	}
	all.Wait()
}

// madeStream sends messages from sources. Each byte of the request is a message length in units of 50,000
// bytes. The value 255 selects a source that fails at once, and 254 selects a source that fails later.
func madeStream(_ any, ss grpc.ServerStream) error {
	in := new(bytesValue)
	if err := ss.RecvMsg(in); err != nil {
		return err
	}
	broken := status.Error(codes.DataLoss, "broken")
	for _, n := range in.Value {
		m, _ := proto.Marshal(value(string(pattern(int(n) * 50_000))))
		var r io.Reader = bytes.NewReader(m)
		switch n {
		case 254:
			r = io.MultiReader(bytes.NewReader(m[:chunkBytes+10]), errReader{broken})
		case 255:
			r = errReader{broken}
		}
		src := newTestSource(r)
		err := ss.(interface{ SendFrom(int, Source) error }).SendFrom(len(m), src)
		if len(src.closed) != 1 {
			return errors.New("the source was not closed once")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func TestSendFrom(t *testing.T) {
	s := serverOf(t, Config{})
	desc := grpc.StreamDesc{StreamName: "Stream", Handler: madeStream, ServerStreams: true}
	s.RegisterService(
		&grpc.ServiceDesc{ServiceName: "test.Made", HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{desc}},
		nil,
	)
	cc := dial(t, listen(t, s), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
		for name, c := range map[string]struct {
			lengths []byte
			good    int
			code    codes.Code
		}{
			"all":           {[]byte{1, 0, 30, 2, 11, 0, 25, 40, 3}, 9, codes.OK},
			"broken first":  {[]byte{255, 1}, 0, codes.DataLoss},
			"broken later":  {[]byte{2, 255, 1}, 1, codes.DataLoss},
			"broken inside": {[]byte{40, 254, 1}, 1, codes.Internal},
		} {
			if len(options) > 0 && name == "broken inside" {
				c.code = codes.DataLoss // no second chunk is sent
			}
			stream, err := cc.NewStream(testContext(t), &desc, "/test.Made/Stream", options...)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(stream.SendMsg(value(string(c.lengths))), stream.CloseSend()); err != nil {
				t.Fatal(err)
			}
			got := 0
			for ; ; got++ {
				out := new(bytesValue)
				if err = stream.RecvMsg(out); err != nil {
					break
				}
				if want := pattern(int(c.lengths[got]) * 50_000); !bytes.Equal(out.Value, want) {
					t.Fatalf("%s: message %d has %d bytes, want %d", name, got, len(out.Value), len(want))
				}
			}
			if err == io.EOF {
				err = nil
			}
			if got != c.good || status.Code(err) != c.code {
				t.Errorf("%s: got %d messages and error %v, want %d and code %v", name, got, err, c.good, c.code)
			}
			if err := cc.Invoke(testContext(t), "/test.Inline/Unary", value("x"), new(bytesValue)); err != nil {
				t.Fatalf("%s: the next call on the connection failed: %v", name, err)
			}
		}
	}
}
