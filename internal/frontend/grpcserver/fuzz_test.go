package grpcserver

import (
	"bytes"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// scriptConn is a fake client connection that sends the given bytes in pieces and accepts all output.
type scriptConn struct {
	script []byte
	piece  int
}

func (c *scriptConn) Read(p []byte) (int, error) {
	if len(c.script) == 0 {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), c.piece)], c.script)
	c.script = c.script[n:]
	return n, nil
}

func (c *scriptConn) Write(p []byte) (int, error)      { return len(p), nil }
func (c *scriptConn) Close() error                     { return nil }
func (c *scriptConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (c *scriptConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (c *scriptConn) SetDeadline(time.Time) error      { return nil }
func (c *scriptConn) SetReadDeadline(time.Time) error  { return nil }
func (c *scriptConn) SetWriteDeadline(time.Time) error { return nil }

// FuzzConnection checks that, whatever the client sends, the connection ends when the client disconnects
// and releases all its resources.
func FuzzConnection(f *testing.F) {
	var head bytes.Buffer
	enc := hpack.NewEncoder(&head)
	for _, h := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", "/test.Inline/Unary"},
		{":authority", "x"}, {"content-type", "application/grpc"}} {
		if err := enc.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]}); err != nil {
			f.Fatal(err)
		}
	}
	call := appendHeaders(nil, 1, head.Bytes(), false)
	call = append(appendFrameHeader(call, prefixBytes+3, http2.FrameData, http2.FlagDataEndStream, 1), framed("abc")...)
	f.Add(call, 1000)
	f.Add(call, 1)
	f.Add(append(appendReset(call, 1, http2.ErrCodeCancel), appendWindowUpdate(nil, 1, 5)...), 9)
	f.Add(appendPing(appendGoAway(nil, 1, 0, "x"), 0, [8]byte{}), 20)
	f.Add(appendSettings(call, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1}), 30)
	f.Add(bytes.ReplaceAll(call, []byte("Inline"), []byte("Strange")), 3)
	f.Fuzz(func(t *testing.T, script []byte, piece int) {
		budget := budgetOf(t, 1<<20)
		occupy(t, budget, []int{0, 86, 101}[uint(piece)%3])
		s := serverOf(t, Config{HTTP: testPages(), MaxRecvBytes: 1 << 16, Memory: budget})
		defer s.GracefulStop()
		hello := appendSettings([]byte(http2.ClientPreface))
		c := s.open(&scriptConn{script: append(hello, script...), piece: max(1, piece)}, true)
		s.serve(c)
		s.handlers.Wait()
		checkReleased(t, c)
		if len(c.reader.buffer.bytes) > maxReadBuffer {
			t.Fatalf("the read buffer has %d bytes, want at most %d", len(c.reader.buffer.bytes), maxReadBuffer)
		}
	})
}

// FuzzHeaderBlocks checks that a cached header block has the same meaning as a decoded one.
func FuzzHeaderBlocks(f *testing.F) {
	f.Add([]byte("\x82\x86\x84|\x40\x01a\x01b|\xbe|\xbe|\x40\x01c\x01d|\xbe|\xbe"))
	f.Add([]byte("\x5f\x10application/grpc|\xbe|\xbe|\x20|\xbe"))
	s := serverOf(f, Config{})
	f.Fuzz(func(t *testing.T, script []byte) {
		c := newConn(s, &scriptConn{}, true)
		defer c.memory.Close()
		var want []hpack.HeaderField
		plain := hpack.NewDecoder(defaultTableBytes, func(h hpack.HeaderField) { want = append(want, h) })
		plain.SetMaxStringLength(s.cfg.Limits.MaxHeaderBytes)
		for block := range bytes.SplitSeq(script, []byte("|")) {
			want = nil
			_, err := plain.Write(block)
			if err == nil {
				err = plain.Close()
			}
			h, got := c.decode(block)
			if (err == nil) != (got == nil) {
				t.Fatalf("decode(%x): got error %v, want %v", block, got, err)
			}
			if err != nil {
				return
			}
			if h.malformed == "" && !h.tooLarge && !slices.Equal(h.fields, want) {
				t.Fatalf("decode(%x): got fields %v, want %v", block, h.fields, want)
			}
		}
	})
}
