package wire

import (
	"io"

	"google.golang.org/grpc/mem"

	"keelson/internal/base/bufpool"
)

// Frame is one encoded response message. It has one owner at a time. The last owner calls either
// Free or Buffer, once.
type Frame struct {
	data  *[]byte // a pooled buffer, or &small
	small []byte
}

// newFrame returns an empty frame with capacity for size bytes.
func newFrame(size int) *Frame {
	f := new(Frame)
	if mem.IsBelowBufferPoolingThreshold(size) {
		f.small = make([]byte, 0, size)
		f.data = &f.small
	} else {
		f.data = GetBuffer(size)
	}
	return f
}

// ReadFrame reads a message of size bytes from r.
func ReadFrame(size int, r io.Reader) (*Frame, error) {
	f := newFrame(size)
	*f.data = (*f.data)[:size]
	if _, err := io.ReadFull(r, *f.data); err != nil {
		f.Free()
		return nil, err
	}
	return f, nil
}

// Bytes returns the message, which is valid until Free or Buffer is called.
func (f *Frame) Bytes() []byte { return *f.data }

// Free returns the buffer to the pool. The frame must not be used afterwards.
func (f *Frame) Free() {
	PutBuffer(f.data)
	f.data = nil
}

// Buffer converts the frame to a reference-counted buffer, which returns to the pool when its last
// reference is freed. The frame must not be used afterwards.
func (f *Frame) Buffer() mem.Buffer {
	b := mem.NewBuffer(f.data, bufpool.Pool)
	f.data = nil
	return b
}

// GetBuffer returns an empty buffer with capacity for at least size bytes. Buffers below gRPC's pooling
// threshold are not pooled, because allocating them is cheaper.
func GetBuffer(size int) *[]byte {
	if mem.IsBelowBufferPoolingThreshold(size) {
		b := make([]byte, 0, size)
		return &b
	}
	b := bufpool.Pool.Get(size)
	*b = (*b)[:0]
	return b
}

// PutBuffer returns a buffer obtained from GetBuffer to the pool. Its bytes must not be used afterwards.
func PutBuffer(b *[]byte) {
	if !mem.IsBelowBufferPoolingThreshold(cap(*b)) {
		bufpool.Pool.Put(b)
	}
}
