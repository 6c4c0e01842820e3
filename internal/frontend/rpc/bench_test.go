package rpc

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/health"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/telemetry/traffic"
)

// promptMember responds to reads at once and to puts at the next Submit. It does not allocate.
type promptMember struct {
	*fakeAsync
	puts []caller.Completion
	kvs  [][]byte
}

func (m *promptMember) Put(c *caller.Call, _ *wire.PutRequest) (caller.Response, error) {
	m.puts = append(m.puts, c.Completion)
	c.Pending = 1
	return caller.Response{}, nil
}

func (m *promptMember) Submit() {
	resp := wire.AppendPutResponse(nil, m.Header(), nil)
	for _, c := range m.puts {
		flusher := c.Flusher()
		c.Respond(caller.Response{Bytes: resp}, nil)
		flusher.Flush()
	}
	m.puts = m.puts[:0]
}

func (m *promptMember) Range(c *caller.Call, _ *wire.RangeRequest) (caller.Response, error) {
	c.Scratch = wire.AppendRangeResponse(c.Scratch[:0], m.Header(), m.kvs, false, 1)
	return caller.Response{Bytes: c.Scratch}, nil
}

// calls is a fake connection on which the client has already sent all of its calls.
type calls struct {
	net.Conn
	frames    *bytes.Reader
	left      atomic.Int64
	responded chan struct{}
}

func newCalls(tb testing.TB, path string, request proto.Message, n int) *calls {
	tb.Helper()
	raw, err := proto.Marshal(request)
	if err != nil {
		tb.Fatal(err)
	}
	message := append([]byte{0, 0, 0, byte(len(raw) >> 8), byte(len(raw))}, raw...)
	out := bytes.NewBufferString(http2.ClientPreface)
	var block bytes.Buffer
	f, enc := http2.NewFramer(out, nil), hpack.NewEncoder(&block)
	_ = f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 30}) // writing to memory
	_ = f.WriteWindowUpdate(0, 1<<30)
	for i := range n {
		block.Reset()
		for _, h := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path}, {":authority", "a"},
			{"content-type", "application/grpc"}, {"te", "trailers"}, {"client-api-version", "3.7.1"}} {
			_ = enc.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
		}
		id := uint32(2*i + 1)
		_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block.Bytes(), EndHeaders: true})
		_ = f.WriteData(id, true, message)
	}
	c := &calls{frames: bytes.NewReader(out.Bytes()), responded: make(chan struct{})}
	c.left.Store(int64(n))
	return c
}

func (c *calls) Read(p []byte) (int, error) {
	if c.frames.Len() == 0 {
		<-c.responded
		return 0, io.EOF
	}
	const some = 4 << 10 // about what a few busy clients send at once
	return c.frames.Read(p[:min(len(p), some)])
}

// Write counts the trailers. Frames are written as a whole.
func (c *calls) Write(p []byte) (int, error) {
	const headerBytes = 9
	for b := p; len(b) >= headerBytes; {
		if http2.FrameType(b[3]) == http2.FrameHeaders && http2.Flags(b[4]).Has(http2.FlagHeadersEndStream) &&
			c.left.Add(-1) == 0 {
			close(c.responded)
		}
		b = b[min(len(b), headerBytes+int(b[0])<<16+int(b[1])<<8+int(b[2])):]
	}
	return len(p), nil
}

func (*calls) Close() error                     { return nil }
func (*calls) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (*calls) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (*calls) SetDeadline(time.Time) error      { return nil }
func (*calls) SetReadDeadline(time.Time) error  { return nil }
func (*calls) SetWriteDeadline(time.Time) error { return nil }

func promptServer(account func() grpcserver.Account) *grpcserver.Server {
	m := &fakeMember{}
	d := m.deps(nil)
	d.User = func(caller.Client) string { return "" }
	d.Slow.Limit = time.Second
	prompt := &promptMember{
		fakeAsync: &fakeAsync{fakeMember: m},
		kvs:       [][]byte{wire.AppendKeyValue(nil, []byte("k"), 1, 1, 1, make([]byte, 16), 0)},
	}
	d.KV, d.Reads = prompt, prompt
	srv := grpcserver.New(
		grpcserver.Config{Clock: clock.Real{}, Logger: zap.NewNop(), Codec: NewCodec(nil), Account: account},
	)
	Register(srv, d, health.NewServer())
	return srv
}

var hotCalls = map[string]proto.Message{
	"Put":   &pb.PutRequest{Key: make([]byte, 40), Value: make([]byte, 512)},
	"Range": &pb.RangeRequest{Key: make([]byte, 40)},
}

// TestHotCallsAllocateNothing checks that a hot call does not allocate between the socket and the member.
func TestHotCallsAllocateNothing(t *testing.T) {
	const n = 4000
	for method, request := range hotCalls {
		meter := traffic.New(clock.Real{})
		srv := promptServer(func() grpcserver.Account { return meter.Open() })
		conns := []*calls{}
		for range 4 { // the first round is a warm-up
			conns = append(conns, newCalls(t, "/etcdserverpb.KV/"+method, request, n))
		}
		got := testing.AllocsPerRun(len(conns)-1, func() {
			srv.ServeConn(conns[0])
			conns = conns[1:]
		})
		srv.Stop()
		if got/n > 0.5 && !poolsLose() { // the connection allocates once
			t.Errorf("%s: got %.2f allocations per call, want at most 0.5", method, got/n)
		}
	}
}

// poolsLose reports whether the race detector is on, which makes sync.Pool drop some values.
func poolsLose() bool {
	var p sync.Pool
	lost := 0
	for range 1000 {
		p.Put(&lost)
		if p.Get() == nil {
			lost++
		}
	}
	return lost > 100
}

func BenchmarkHotCalls(b *testing.B) {
	meter := traffic.New(clock.Real{})
	for method, request := range hotCalls {
		for name, account := range map[string]func() grpcserver.Account{"": nil,
			"/counted": func() grpcserver.Account { return meter.Open() }} {
			b.Run(method+name, func(b *testing.B) {
				srv := promptServer(account)
				defer srv.Stop()
				conn := newCalls(b, "/etcdserverpb.KV/"+method, request, b.N)
				b.ReportAllocs()
				b.ResetTimer()
				srv.ServeConn(conn)
			})
		}
	}
}
