package grpcserver

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// testSource returns bytes in pieces of odd lengths. It counts the calls of Close.
type testSource struct {
	r      io.Reader
	reads  chan int // buffered, one entry for each Read
	closed chan struct{}
}

func newTestSource(r io.Reader) *testSource {
	return &testSource{r: r, reads: make(chan int, 1<<16), closed: make(chan struct{}, 2)}
}

func (s *testSource) Read(dst []byte) (int, error) {
	n, err := s.r.Read(dst[:min(len(dst), 70_001)])
	s.reads <- n
	return n, err
}

func (s *testSource) Close() { s.closed <- struct{}{} }

// onlyOnce waits until the source is closed and checks that it is closed once.
func (s *testSource) onlyOnce(t *testing.T) {
	t.Helper()
	select {
	case <-s.closed:
	case <-testContext(t).Done():
		t.Fatal("the source was not closed")
	}
	if len(s.closed) > 0 {
		t.Fatal("the source was closed twice")
	}
}

// fromServer returns a Server whose method /test.Inline/From responds with the sources that next() returns.
func fromServer(t *testing.T, next func() (int, *testSource)) *Server {
	s := serverOf(t, Config{})
	s.HandleUnary("/test.Inline/From", func(c *Call) {
		c.Go(func(context.Context) {
			size, src := next()
			if err := c.ReplyFrom(size, src, func() {}); err != nil {
				c.Fail(err)
			}
		})
	})
	return s
}

func TestReplyFrom(t *testing.T) {
	var size int
	var src *testSource
	var message []byte
	cc := dial(t, listen(t, fromServer(t, func() (int, *testSource) {
		in := value(string(bytes.Repeat([]byte("0123456789abcdefghi"), size/19+1)[:size]))
		message, _ = proto.Marshal(in)
		src = newTestSource(bytes.NewReader(message))
		return len(message), src
	})))
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
		for _, size = range []int{0, 1, chunkBytes - 10, chunkBytes, 2*chunkBytes - 4, 3<<20 + 7} {
			out := new(bytesValue)
			if err := cc.Invoke(testContext(t), "/test.Inline/From", value(""), out, options...); err != nil {
				t.Fatalf("call with a response of %d bytes: %v", size, err)
			}
			if got, _ := proto.Marshal(out); !bytes.Equal(got, message) {
				t.Fatalf("the response of %d bytes differs from its source", size)
			}
			src.onlyOnce(t)
		}
	}
}

// A source that fails at once fails the call. If it fails later, the stream is reset. The
// connection stays open.
func TestReplyFromBrokenSource(t *testing.T) {
	var src *testSource
	var announced int
	cc := dial(t, listen(t, fromServer(t, func() (int, *testSource) { return announced, src })))
	broken := errors.New("broken")
	for name, r := range map[string]func() io.Reader{
		"at once": func() io.Reader { return io.MultiReader(errReader{broken}) },
		"later": func() io.Reader {
			return io.MultiReader(bytes.NewReader(make([]byte, chunkBytes+1000)), errReader{broken})
		},
		"too short": func() io.Reader { return bytes.NewReader(make([]byte, 2*chunkBytes)) },
	} {
		for _, announced = range []int{100_000, 3 * chunkBytes} {
			src = newTestSource(r())
			if name != "at once" && announced < chunkBytes {
				continue
			}
			err := cc.Invoke(testContext(t), "/test.Inline/From", value(""), new(bytesValue))
			want := codes.Internal
			if name == "at once" {
				want = codes.Unknown // the error of the source
			}
			if status.Code(err) != want {
				t.Fatalf("%s, %d bytes announced: got error %v, want code %v", name, announced, err, want)
			}
			src.onlyOnce(t)
			if err := cc.Invoke(testContext(t), "/test.Inline/Unary", value("x"), new(bytesValue)); err != nil {
				t.Fatalf("%s: the next call on the connection failed: %v", name, err)
			}
		}
	}
}

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// The source is read only as far as the client has granted window. It is closed when the call is
// reset or its connection ends.
func TestReplyFromIsAbandoned(t *testing.T) {
	const size = 50 * chunkBytes
	for name, leave := range map[string]func(c *rawClient, id uint32){
		"reset":      func(c *rawClient, id uint32) { c.must(c.fr.WriteRSTStream(id, http2.ErrCodeCancel)) },
		"connection": func(c *rawClient, _ uint32) { c.must(c.nc.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			src := newTestSource(bytes.NewReader(make([]byte, size)))
			l := listen(t, fromServer(t, func() (int, *testSource) { return size, src }))
			c := raw(t, l)
			id := c.call("/test.Inline/From", "")
			c.until("data") // the response has started
			leave(c, id)
			src.onlyOnce(t)
			read := 0
			for len(src.reads) > 0 {
				read += <-src.reads
			}
			if read >= initialWindow {
				t.Errorf("%d bytes were read for a window of 64 KiB", read)
			}
		})
	}
}
