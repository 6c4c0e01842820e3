package proxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// recordedConn is a connection that reads from a buffer and discards what is written.
type recordedConn struct {
	net.Conn
	in io.Reader
}

func (c recordedConn) Read(p []byte) (int, error)  { return c.in.Read(p) }
func (c recordedConn) Write(p []byte) (int, error) { return len(p), nil }
func (c recordedConn) Close() error                { return nil }

func prefixed(size int) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)), bytes.Repeat([]byte{0xff}, size)...)
}

// The sizes are found wherever frames, reads and writes happen to end, and each way for a stream to end is noticed.
func TestScannedConn(t *testing.T) {
	for _, chunk := range []int{1, 2, 7, 9, 10, 1 << 20} {
		var table sizeTable
		var calls [4]*responseSizes // on streams 1, 3, 5 and 7
		sent, received := bytes.NewBufferString(http2.ClientPreface), new(bytes.Buffer)
		out, in := http2.NewFramer(sent, nil), http2.NewFramer(received, nil)
		var block bytes.Buffer
		encoder := hpack.NewEncoder(&block)
		var errs []error
		for i := range calls {
			_, calls[i] = table.open(t.Context())
			id := uint32(2*i + 1)
			errs = append(errs, encoder.WriteField(hpack.HeaderField{Name: sizesMetadataKey, Value: calls[i].id}),
				out.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block.Next(2)}),
				out.WriteContinuation(id, true, block.Next(block.Len())))
		}
		messages := slices.Concat(prefixed(3), prefixed(0), prefixed(300), prefixed(1))
		for _, id := range []uint32{1, 3, 5} {
			errs = append(errs, in.WriteHeaders(http2.HeadersFrameParam{StreamID: id, EndHeaders: true}))
		}
		errs = append(errs,
			in.WriteDataPadded(1, false, messages[:15], make([]byte, 6)),
			in.WriteData(3, false, prefixed(1 << 20)[:100]),
			in.WritePing(false, [8]byte{}),
			in.WriteData(1, false, messages[15:]),
			in.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, EndHeaders: true, EndStream: true}),
			in.WriteRSTStream(3, http2.ErrCodeCancel),
			in.WriteRSTStream(7, http2.ErrCodeRefusedStream))

		conn := newScannedConn(recordedConn{in: received}, &table)
		for sent.Len() > 0 {
			_, err := conn.Write(sent.Next(chunk))
			errs = append(errs, err)
		}
		for received.Len() > 0 {
			_, err := conn.Read(make([]byte, chunk))
			errs = append(errs, err)
		}
		expect := func(i int, ended bool, sizes ...uint32) {
			t.Helper()
			if c := calls[i]; !slices.Equal(c.sizes, sizes) || c.ended != ended {
				t.Errorf("chunks of %d bytes, call %d: got sizes %v and ended=%v, want %v and %v",
					chunk, i, c.sizes, c.ended, sizes, ended)
			}
		}
		expect(0, true, 3, 0, 300, 1)
		expect(1, true, 1<<20)
		expect(2, false)
		if err := errors.Join(append(errs, conn.Close())...); err != nil {
			t.Fatal(err)
		}
		expect(2, true)
		expect(3, false) // grpc-go moves a refused call to another stream
	}
}
