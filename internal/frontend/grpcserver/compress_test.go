package grpcserver

import (
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
)

// slowCompressor is a gzip compressor whose writers block until the test signals goOn.
type slowCompressor struct{ started, goOn chan struct{} }

var slowly = slowCompressor{make(chan struct{}, 100), make(chan struct{}, 100)}

func init() { encoding.RegisterCompressor(slowly) }

func (slowCompressor) Name() string { return "slow" }

func (c slowCompressor) Compress(w io.Writer) (io.WriteCloser, error) {
	c.started <- struct{}{}
	<-c.goOn
	return gzip.NewWriter(w), nil
}

func (slowCompressor) Decompress(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) }

// TestCompressionDelaysNoOtherCall checks that responses of other calls do not wait for a
// compressor, and that messages stay in order.
func TestCompressionDelaysNoOtherCall(t *testing.T) {
	s := serverOf(t, Config{})
	calls := make(chan *Call, 10)
	s.HandleUnary("/test.Inline/Hold", func(c *Call) { calls <- c })
	l := listen(t, s)
	packing, plain := raw(t, l), raw(t, l)
	var r Replies
	for range 2 * maxCompressors {
		packing.call("/test.Inline/Hold", "", "grpc-encoding", "slow")
		r.ReplyBuffer(<-calls, mem.SliceBuffer(bytes.Repeat([]byte("x"), 300<<10)))
	}
	plain.call("/test.Inline/Hold", "")
	r.Reply(<-calls, []byte("now"))
	r.Flush()
	plain.until("headers 1 end=true")
	for range maxCompressors {
		<-slowly.started
	}
	packing.call("/test.Inline/Unary", "") // other calls on the same connection do not wait either
	packing.until("headers 17 end=true")
	if len(slowly.started) > 0 {
		t.Errorf("more than %d messages of a connection are compressed at once", maxCompressors)
	}
	for range 2 * maxCompressors {
		slowly.goOn <- struct{}{}
	}
	for ended := 0; ended < 2*maxCompressors; {
		for line := range strings.SplitSeq(packing.until("headers"), "\n") {
			if strings.HasPrefix(line, "headers") && strings.Contains(line, "end=true") {
				ended++
			}
		}
	}
	for range maxCompressors {
		<-slowly.started
	}
}

// TestCompressedStream checks that compressed messages arrive in order, followed by the trailers.
func TestCompressedStream(t *testing.T) {
	_, cc := start(t, Config{})
	for _, method := range []string{"/test.Inline/Bidi", "/test.Echo/Bidi"} {
		cs := open(t, cc, testContext(t), method, grpc.UseCompressor("gzip"))
		for i := range 10 {
			if err := cs.SendMsg(value(strings.Repeat(string(rune('a'+i)), 1000*i))); err != nil {
				t.Fatal(err)
			}
		}
		if err := cs.CloseSend(); err != nil {
			t.Fatal(err)
		}
		for i := range 10 {
			got := new(bytesValue)
			if err := cs.RecvMsg(got); err != nil || string(got.Value) != strings.Repeat(string(rune('a'+i)), 1000*i) {
				t.Fatalf("%s: message %d: got %d bytes, %v; want the %d bytes that were sent",
					method, i, len(got.Value), err, 1000*i)
			}
		}
		if err := cs.RecvMsg(new(bytesValue)); err != io.EOF {
			t.Fatalf("%s: RecvMsg after the last message = %v, want EOF", method, err)
		}
	}
}

// TestCompressedFrom checks that a message from a Source is compressed if there is memory for it, and
// otherwise sent uncompressed.
func TestCompressedFrom(t *testing.T) {
	const limit = 4 << 20
	for size, flag := range map[int]byte{1 << 20: 1, limit: 0} {
		want := pattern(size)
		src := newTestSource(bytes.NewReader(want))
		s := fromOn(t, Config{Memory: budgetOf(t, limit)}, size, src)
		c := raw(t, listen(t, s))
		c.must(c.fr.WriteWindowUpdate(0, 1<<30))
		data, end := c.body(c.call("/test.Inline/From", "", "grpc-encoding", "gzip"), 1<<20)
		wantIn(t, end, "grpc-status=0")
		src.onlyOnce(t)
		if len(data) < prefixBytes || data[0] != flag {
			t.Fatalf("%d bytes: flag %d, want %d", size, data[0], flag)
		}
		if got := data[prefixBytes:]; flag == 0 && !bytes.Equal(got, want) {
			t.Errorf("the uncompressed message of %d bytes differs from its source", size)
		} else if flag == 1 {
			r, err := gzip.NewReader(bytes.NewReader(got))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
				t.Errorf("decompressing a message of %d bytes: got %d bytes, %v; want the source's bytes",
					size, len(got), err)
			}
		}
	}
}

// TestCompressedMessageGrowsInParts checks that a compressed message's parts are never moved and stay within
// the size limit.
func TestCompressedMessageGrowsInParts(t *testing.T) {
	p := new(compressedMessage)
	want := pattern(5 * maxPartBytes)
	for at, n := 0, 1; at < len(want); at, n = at+n, 2*n {
		n = min(n, len(want)-at)
		var first *byte
		if len(p.parts) > 0 {
			first = &p.parts[0][0]
		}
		if wrote, err := p.Write(want[at : at+n]); wrote != n || err != nil {
			t.Fatalf("Write = %d, %v; want %d, nil", wrote, err, n)
		}
		if first != nil && first != &p.parts[0][0] {
			t.Fatal("the first part moved in memory, want it to stay in place as the message grows")
		}
	}
	for _, piece := range p.parts {
		if cap(piece) > maxPartBytes {
			t.Errorf("a part has a capacity of %d bytes, want at most %d", cap(piece), maxPartBytes)
		}
	}
	if p.bytes != len(want) || !bytes.Equal(bytes.Join(p.parts, nil), want) {
		t.Errorf("the parts hold %d bytes, want the %d bytes that were written", p.bytes, len(want))
	}
}
