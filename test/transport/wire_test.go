package transport

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// wire is an HTTP/2 connection that can send arbitrary frames, including invalid ones. Frames are buffered
// until flush is called. One goroutine may write while at most one other goroutine reads.
type wire struct {
	net.Conn
	out     bytes.Buffer
	to      *http2.Framer // writes to the out buffer
	from    *http2.Framer // reads from Conn
	block   bytes.Buffer
	encoder *hpack.Encoder
	next    uint32        // next stream
	limit   time.Duration // timeout for a write
	token   string        // added to the headers of every stream, unless it is empty
}

// dialWire connects without sending anything. Call the hello method to start HTTP/2.
func dialWire(addr string, config *tls.Config) (*wire, error) {
	conn, err := (&net.Dialer{Timeout: responseTimeout}).Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	if config != nil {
		conn = tls.Client(conn, config)
	}
	w := &wire{Conn: conn, next: 1, limit: responseTimeout}
	w.to = http2.NewFramer(&w.out, nil)
	w.to.AllowIllegalWrites = true
	w.from = http2.NewFramer(nil, conn)
	w.from.SetMaxReadFrameSize(1<<24 - 1)
	w.encoder = hpack.NewEncoder(&w.block)
	return w, nil
}

// hello sends the preface and the settings. It does not wait for the server's settings.
func (w *wire) hello(settings ...http2.Setting) error {
	w.out.WriteString(http2.ClientPreface)
	w.to.WriteSettings(settings...)
	return w.flush()
}

// flush writes the buffered frames. It times out after w.limit, because a server may stop reading.
func (w *wire) flush() error {
	w.SetWriteDeadline(time.Now().Add(w.limit))
	_, err := w.Conn.Write(w.out.Bytes())
	w.out.Reset()
	return err
}

// hangUp closes a connection without TLS, and waits until the server has closed its side as well.
func (w *wire) hangUp() {
	defer w.Close()
	w.Conn.(*net.TCPConn).CloseWrite()
	w.SetReadDeadline(deadline())
	io.Copy(io.Discard, w.Conn)
}

// stallLimit is how long an attacker waits for a server that does not read.
const stallLimit = 500 * time.Millisecond

// headers encodes header fields, which are given as alternating names and values.
func (w *wire) headers(fields ...string) []byte {
	w.block.Reset()
	for i := 0; i < len(fields); i += 2 {
		w.encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]})
	}
	return w.block.Bytes()
}

// grpcFields returns the headers of an ordinary call.
func grpcFields(method string, more ...string) []string {
	return append([]string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", "127.0.0.1",
		"content-type", "application/grpc", "te", "trailers",
	}, more...)
}

// open opens a stream with HEADERS.
func (w *wire) open(end bool, fields ...string) uint32 {
	id := w.next
	w.next += 2
	if w.token != "" {
		fields = append(slices.Clip(fields), "authorization", w.token)
	}
	w.to.WriteHeaders(
		http2.HeadersFrameParam{StreamID: id, EndStream: end, EndHeaders: true, BlockFragment: w.headers(fields...)},
	)
	return id
}

// call sends a complete unary call: HEADERS and one message.
func (w *wire) call(method string, message []byte) uint32 {
	id := w.open(false, grpcFields(method)...)
	w.to.WriteData(id, true, framed(message))
	return id
}

// framed returns a message with gRPC's prefix.
func framed(message []byte) []byte {
	return append(prefix(0, len(message)), message...)
}

func prefix(compressed byte, length int) []byte {
	return binary.BigEndian.AppendUint32([]byte{compressed}, uint32(length))
}

// mark is the payload of a PING. The PING's acknowledgment shows that the server has handled all earlier
// frames.
var mark = [8]byte{'t', 'h', 'e', ' ', 'e', 'n', 'd', '!'}

// ear reads a connection in the background.
type ear struct {
	marked chan struct{} // closed when mark is acknowledged
	ended  chan struct{} // closed when the connection has ended
	why    string        // set when the connection ends: the GOAWAY code, or "cut"
}

// listen reads the connection until it ends. It only looks at the headers of frames, to use less
// CPU time than the server.
func (w *wire) listen() *ear {
	e := &ear{marked: make(chan struct{}), ended: make(chan struct{}), why: "cut"}
	go func() {
		defer close(e.ended)
		in := bufio.NewReaderSize(w.Conn, 64<<10)
		marked := false
		for {
			head, err := in.Peek(9)
			if err != nil {
				return
			}
			length, kind := int(head[0])<<16|int(head[1])<<8|int(head[2]), http2.FrameType(head[3])
			if payload, err := in.Peek(9 + min(length, 8)); err == nil && length >= 8 {
				switch {
				case kind == http2.FramePing && [8]byte(payload[9:]) == mark && !marked:
					marked = true
					close(e.marked)
				case kind == http2.FrameGoAway:
					e.why = http2.ErrCode(binary.BigEndian.Uint32(payload[13:])).String()
				}
			}
			if _, err := in.Discard(9 + length); err != nil {
				return
			}
		}
	}()
	return e
}

// deadline returns the deadline of a response.
func deadline() time.Time { return time.Now().Add(responseTimeout) }
