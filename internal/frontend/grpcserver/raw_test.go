package grpcserver

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/test/bufconn"
)

// rawClient sends individual frames, including invalid ones.
type rawClient struct {
	t    testing.TB
	nc   net.Conn
	fr   *http2.Framer
	enc  *hpack.Encoder
	head bytes.Buffer
	next uint32 // stream identifier

	mayBeCut bool // if set, a write to a closed connection does not fail the test
}

// raw connects and sends the client's preface and SETTINGS.
func raw(t testing.TB, l *bufconn.Listener, settings ...http2.Setting) *rawClient {
	t.Helper()
	nc, err := l.Dial()
	if err != nil {
		t.Fatal(err)
	}
	c := rawOn(t, nc)
	c.write([]byte(http2.ClientPreface))
	c.must(c.fr.WriteSettings(settings...))
	return c
}

// rawOn returns a client that has sent nothing.
func rawOn(t testing.TB, nc net.Conn) *rawClient {
	t.Helper()
	t.Cleanup(func() { _ = nc.Close() })
	if err := nc.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	c := &rawClient{t: t, nc: nc, next: 1}
	c.fr = http2.NewFramer(nc, nc)
	c.fr.AllowIllegalWrites = true
	c.fr.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	c.enc = hpack.NewEncoder(&c.head)
	return c
}

func (c *rawClient) must(err error) {
	c.t.Helper()
	if err != nil && !(c.mayBeCut && errors.Is(err, io.ErrClosedPipe)) {
		c.t.Fatal(err)
	}
}

func (c *rawClient) write(b []byte) {
	c.t.Helper()
	_, err := c.nc.Write(b)
	c.must(err)
}

// block encodes the headers of a gRPC request, with the given overrides. An empty value removes a field.
func (c *rawClient) block(path string, changes ...string) []byte {
	fields := []string{":method", "POST", ":scheme", "http", ":path", path, ":authority", "there",
		"content-type", "application/grpc", "te", "trailers"}
	for i := 0; i < len(changes); i += 2 {
		found := false
		for j := 0; j < len(fields); j += 2 {
			if fields[j] == changes[i] {
				fields[j+1], found = changes[i+1], true
			}
		}
		if !found {
			fields = append(fields, changes[i], changes[i+1])
		}
	}
	c.head.Reset()
	for j := 0; j < len(fields); j += 2 {
		if fields[j+1] != "" {
			c.must(c.enc.WriteField(hpack.HeaderField{Name: fields[j], Value: fields[j+1]}))
		}
	}
	return c.head.Bytes()
}

// open opens a stream.
func (c *rawClient) open(end bool, path string, changes ...string) uint32 {
	c.t.Helper()
	id := c.next
	c.next += 2
	c.must(
		c.fr.WriteHeaders(
			http2.HeadersFrameParam{StreamID: id, BlockFragment: c.block(path, changes...), EndStream: end, EndHeaders: true},
		),
	)
	return id
}

// call sends a complete unary call.
func (c *rawClient) call(path, msg string, changes ...string) uint32 {
	c.t.Helper()
	id := c.open(false, path, changes...)
	c.must(c.fr.WriteData(id, true, framed(msg)))
	return id
}

// framed returns a message with its prefix.
func framed(msg string) []byte {
	b := make([]byte, prefixBytes, prefixBytes+len(msg))
	putPrefix(b, 0, len(msg))
	return append(b, msg...)
}

// until reads frames and describes each in one line, until a line begins with the given text or the connection
// ends.
func (c *rawClient) until(text string) string {
	c.t.Helper()
	var all []string
	for {
		f, err := c.fr.ReadFrame()
		line := fmt.Sprint(err)
		if err == nil {
			line = describe(f)
		}
		all = append(all, line)
		if err != nil || text != "" && strings.HasPrefix(line, text) || strings.HasPrefix(line, "goaway") {
			return strings.Join(all, "\n")
		}
	}
}

// describe returns a frame as text.
func describe(f http2.Frame) string {
	id := f.Header().StreamID
	switch f := f.(type) {
	case *http2.MetaHeadersFrame:
		var fields []string
		for _, h := range f.Fields {
			fields = append(fields, h.Name+"="+h.Value)
		}
		return fmt.Sprintf("headers %d end=%v %s", id, f.StreamEnded(), strings.Join(fields, " "))
	case *http2.DataFrame:
		return fmt.Sprintf("data %d end=%v %d bytes", id, f.StreamEnded(), len(f.Data()))
	case *http2.RSTStreamFrame:
		return fmt.Sprintf("reset %d %v", id, f.ErrCode)
	case *http2.GoAwayFrame:
		return fmt.Sprintf("goaway %d %v %s", f.LastStreamID, f.ErrCode, f.DebugData())
	case *http2.PingFrame:
		return fmt.Sprintf("ping ack=%v %x", f.IsAck(), f.Data)
	case *http2.SettingsFrame:
		return fmt.Sprintf("settings ack=%v", f.IsAck())
	case *http2.WindowUpdateFrame:
		return fmt.Sprintf("window %d %d", id, f.Increment)
	}
	return fmt.Sprintf("%v", f)
}

// wantIn fails unless got contains want.
func wantIn(t testing.TB, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Fatalf("no %q in\n%s", want, got)
	}
}

// TestClientErrors checks which errors of a client are stream errors and which are connection
// errors.
func TestClientErrors(t *testing.T) {
	const unary = "/test.Inline/Unary"
	for name, c := range map[string]struct {
		send func(c *rawClient)
		want string
	}{
		"even stream": {func(c *rawClient) { c.next = 2; c.call(unary, "") }, "goaway 0 PROTOCOL_ERROR"},
		"stream again": {func(c *rawClient) { c.call(unary, ""); c.next = 1; c.open(true, unary) },
			"goaway 1 STREAM_CLOSED"},
		"data of idle": {func(c *rawClient) { c.must(c.fr.WriteData(5, true, nil)) }, "goaway 0 PROTOCOL_ERROR"},
		"data after the end": {func(c *rawClient) {
			id := c.call("/test.Inline/Wait",
				"")
			c.must(c.fr.WriteData(id, true, nil))
		}, "reset 1 STREAM_CLOSED"},
		"data after a reset": {func(c *rawClient) {
			id := c.open(false, "/test.Inline/Wait")
			c.must(c.fr.WriteRSTStream(id, http2.ErrCodeCancel))
			c.must(c.fr.WriteData(id, true, nil))
		}, "reset 1 STREAM_CLOSED"},
		"reset of idle": {func(c *rawClient) { c.must(c.fr.WriteRSTStream(5, http2.ErrCodeCancel)) },
			"goaway 0 PROTOCOL_ERROR"},
		"no preface": {func(c *rawClient) { c.must(c.fr.WriteRawFrame(http2.FrameData, 0, 0, nil)) },
			"goaway 0 PROTOCOL_ERROR"},
		"too large": {func(c *rawClient) {
			c.must(c.fr.WriteRawFrame(http2.FrameData, 0, 1,
				make([]byte, 20000)))
		}, "goaway 0 FRAME_SIZE_ERROR"},
		"window of nothing": {func(c *rawClient) { c.must(c.fr.WriteWindowUpdate(0, 0)) }, "goaway 0 PROTOCOL_ERROR"},
		"window too large": {func(c *rawClient) { c.must(c.fr.WriteWindowUpdate(0, 1<<31-1)) },
			"goaway 0 FLOW_CONTROL_ERROR"},
		"stream window": {func(c *rawClient) {
			id := c.open(false,
				unary)
			c.must(c.fr.WriteWindowUpdate(id, 1<<31-1))
		}, "reset 1 FLOW_CONTROL_ERROR"},
		"more than the window": {func(c *rawClient) { c.flood(70, 16<<10) }, "FLOW_CONTROL_ERROR"},
		"push": {func(c *rawClient) {
			c.must(c.fr.WriteRawFrame(http2.FramePushPromise, 4, 1,
				make([]byte, 4)))
		}, "goaway 0 PROTOCOL_ERROR"},
		"bad block": {func(c *rawClient) { c.must(c.fr.WriteRawFrame(http2.FrameHeaders, 5, 1, []byte{0x80})) },
			"goaway 0 COMPRESSION_ERROR"},
		"interrupted block": {func(c *rawClient) {
			c.must(c.fr.WriteRawFrame(http2.FrameHeaders, 0, 1, nil))
			c.must(c.fr.WritePing(false, [8]byte{}))
		}, "goaway 0 PROTOCOL_ERROR"},
		"upper case":        {func(c *rawClient) { c.call(unary, "", "Upper", "x") }, "reset 1 PROTOCOL_ERROR"},
		"connection header": {func(c *rawClient) { c.call(unary, "", "connection", "close") }, "reset 1 PROTOCOL_ERROR"},
		"unknown pseudo":    {func(c *rawClient) { c.call(unary, "", ":unknown", "x") }, "reset 1 PROTOCOL_ERROR"},
		"not gRPC": {func(c *rawClient) { c.call(unary, "", "content-type", "text/plain") },
			"headers 1 end=true :status=415 content-type=application/grpc grpc-status=3"},
		"no content type": {func(c *rawClient) { c.call(unary, "", "content-type", "") },
			`invalid gRPC request content-type ""`},
		"not POST":    {func(c *rawClient) { c.call(unary, "", ":method", "GET") }, "headers 1 end=true :status=405"},
		"bad timeout": {func(c *rawClient) { c.call(unary, "", "grpc-timeout", "soon") }, "malformed grpc-timeout"},
		"bad binary":  {func(c *rawClient) { c.call(unary, "", "x-bin", "!") }, "malformed binary metadata"},
		"no te":       {func(c *rawClient) { c.call(unary, "", "te", "") }, "headers 1 end=true grpc-status=0"},
		"subtype": {func(c *rawClient) { c.call(unary, "", "content-type", "application/grpc+proto") },
			"content-type=application/grpc+proto"},
		"unknown encoding": {func(c *rawClient) { c.call(unary, "", "grpc-encoding", "zip") }, "grpc-status=12"},
		"half a message": {func(c *rawClient) { c.must(c.fr.WriteData(c.open(false, unary), true, framed("x")[:5])) },
			"grpc-message=unexpected EOF"},
		"no message": {func(c *rawClient) { c.open(true, unary) }, "received no request message"},
		"two messages": {func(c *rawClient) { c.must(c.fr.WriteData(c.open(false, unary), true, make([]byte, 10))) },
			"received multiple request messages"},
		"strange prefix": {func(c *rawClient) {
			c.must(c.fr.WriteData(c.open(false, unary), true,
				[]byte{9, 0, 0, 0, 0}))
		}, "received unexpected payload format 9"},
		"compressed nothing": {func(c *rawClient) {
			c.must(c.fr.WriteData(c.open(false, unary), true,
				[]byte{1, 0, 0, 0, 0}))
		}, "compressed flag set with identity or empty encoding"},
		"no time":        {func(c *rawClient) { c.call(unary, "", "grpc-timeout", "0n") }, "grpc-status=4"},
		"content length": {func(c *rawClient) { c.call(unary, "", "content-length", "3") }, "reset 1 PROTOCOL_ERROR"},
	} {
		t.Run(name, func(t *testing.T) {
			client := raw(t, listen(t, serverOf(t, Config{})))
			client.mayBeCut = true
			go func() { // sending blocks if the server does not read
				c.send(client)
				_ = client.fr.WritePing(false, [8]byte{0: 1})
			}()
			wantIn(t, client.until("ping ack=true"), c.want)
		})
	}
}

// flood sends DATA frames on a stream whose handler does not read.
func (c *rawClient) flood(frames, bytes int) {
	id := c.open(false, "/test.Echo/Bidi")
	if c.fr.WriteData(id, false, framed("\x0a\x04wait")) != nil {
		return
	}
	for range frames {
		if c.fr.WriteData(id, false, framed(string(make([]byte, bytes-prefixBytes)))) != nil {
			return
		}
	}
}

// awaitEnds reads frames until n streams have ended with HEADERS. A reset fails the test.
func (c *rawClient) awaitEnds(n int) {
	c.t.Helper()
	for n > 0 {
		f, err := c.fr.ReadFrame()
		c.must(err)
		switch f := f.(type) {
		case *http2.MetaHeadersFrame:
			if f.StreamEnded() {
				n--
			}
		case *http2.RSTStreamFrame, *http2.GoAwayFrame:
			c.t.Fatalf("got frame %q, want %d more responses", describe(f), n)
		}
	}
}
