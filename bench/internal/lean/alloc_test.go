package lean

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2/hpack"
)

// canned is a connection that immediately responds to every request with the same message.
type canned struct {
	net.Conn
	headers, trailers []byte
	out               []byte
}

func newCanned() *canned {
	block := func(fields ...string) []byte {
		var b []byte
		for i := 0; i < len(fields); i += 2 { // literals that stay out of the table
			b = append(append(append(b, 0, byte(len(fields[i]))), fields[i]...), byte(len(fields[i+1])))
			b = append(b, fields[i+1]...)
		}
		return b
	}
	return &canned{
		headers:  block(":status", "200", "content-type", "application/grpc"),
		trailers: block("grpc-status", "0"),
	}
}

func (c *canned) Write(p []byte) (int, error) {
	for b := p; len(b) >= frameHeadLen; {
		size := int(b[0])<<16 | int(b[1])<<8 | int(b[2])
		if b[3] == frameHeaders {
			id := binary.BigEndian.Uint32(b[5:])
			c.out = append(appendFrameHead(c.out, len(c.headers), frameHeaders, flagEndHeaders, id), c.headers...)
			c.out = append(appendFrameHead(c.out, 7, frameData, 0, id), 0, 0, 0, 0, 2, 'o', 'k')
			c.out = append(
				appendFrameHead(c.out, len(c.trailers), frameHeaders, flagEndHeaders|flagEndStream, id),
				c.trailers...)
		}
		b = b[frameHeadLen+size:]
	}
	return len(p), nil
}

func (c *canned) Read(p []byte) (int, error) {
	if len(c.out) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.out)
	c.out = c.out[:copy(c.out, c.out[n:])]
	return n, nil
}

// again is a Handler that sends a new request whenever the previous request ends.
type again struct {
	c     *Conn
	ended int
}

func (a *again) Message(*Stream, []byte) {}

func (a *again) End(_ *Stream, err error) {
	if err == nil {
		a.ended++
	}
	a.ask()
}

func (a *again) ask() { a.c.Open(put, a, true).Send([]byte("0123456789"), true) }

// TestNoAllocations checks that requests on a used connection allocate nothing.
func TestNoAllocations(t *testing.T) {
	c := &Conn{
		nc:           newCanned(),
		in:           make([]byte, readBytes),
		responses:    newReceiver(),
		streams:      map[uint32]*Stream{},
		nextID:       1,
		headers:      newSender("a:1", 4096),
		window:       1 << 40,
		streamWindow: 1 << 30,
		Now:          time.Now(),
	}
	a := &again{c: c}
	for range 10 {
		a.ask()
	}
	for range 100 {
		if err := c.Step(); err != nil {
			t.Fatal(err)
		}
	}
	before := a.ended
	if n := testing.AllocsPerRun(1000, func() { _ = c.Step() }); n > 0.1 {
		t.Errorf("%v allocations per step of some ten requests", n)
	}
	if a.ended-before < 1000 {
		t.Errorf("%d requests completed in 1000 steps, want at least 1000", a.ended-before)
	}
}

func BenchmarkRequest(b *testing.B) {
	c := &Conn{
		nc:           newCanned(),
		in:           make([]byte, readBytes),
		responses:    newReceiver(),
		streams:      map[uint32]*Stream{},
		nextID:       1,
		headers:      newSender("a:1", 4096),
		window:       1 << 60,
		streamWindow: 1 << 30,
		Now:          time.Now(),
	}
	a := &again{c: c}
	for range 10 {
		a.ask()
	}
	for a.ended < b.N {
		if err := c.Step(); err != nil {
			b.Fatal(err)
		}
	}
}

// TestSender checks that an HPACK decoder can read the header blocks that a sender produces.
func TestSender(t *testing.T) {
	s, got := newSender("a:1", 4096), ""
	dec := hpack.NewDecoder(4096, func(f hpack.HeaderField) {
		if f.Name == ":path" {
			got = f.Value
		}
	})
	for i, m := range []Method{put, put, get, put, get, get, stream, put, get, stream} {
		if _, err := dec.Write(s.block(m)); err != nil || got != string(m) {
			t.Fatalf("block %d is of %q, want %q: %v", i, got, m, err)
		}
	}
}
