package caller

import (
	"bytes"
	"io"
	"slices"

	"keelson/internal/base/wire"
)

// SmallResponse is the size up to which a response is built in a shared buffer, whatever the state of the client's
// memory account. A larger response gets its own frame, so that its bytes are not copied again, or is a source.
const SmallResponse = 4 << 10

// Response is an encoded response in one of three forms. At most one field is set. Whoever receives a Response
// owns it, and must send it or pass it to Release, AppendTo or Whole.
type Response struct {
	// Bytes holds a small response in a borrowed buffer. Each function that returns it says how long it is valid.
	Bytes []byte
	// Frame holds a response that is worth sending without another copy.
	Frame *wire.Frame
	// Source produces a response while it is sent.
	Source RangeSource
}

// Size returns the length of the response in bytes.
func (r Response) Size() int {
	if r.Source != nil {
		return r.Source.Size()
	}
	return len(r.Encoded())
}

// Encoded returns the bytes of a response that is in memory, or nil if the response is a source.
func (r Response) Encoded() []byte {
	if r.Frame != nil {
		return r.Frame.Bytes()
	}
	return r.Bytes
}

// Release frees the frame or closes the source.
func (r Response) Release() {
	switch {
	case r.Frame != nil:
		r.Frame.Free()
	case r.Source != nil:
		r.Source.Close()
	}
}

// AppendTo appends the whole response to dst and releases it. Only reading a source can fail.
func (r Response) AppendTo(dst []byte) ([]byte, error) {
	defer r.Release()
	if r.Source == nil {
		return append(dst, r.Encoded()...), nil
	}
	size := r.Source.Size()
	all := slices.Grow(dst, size)[:len(dst)+size]
	if _, err := io.ReadFull(r.Source, all[len(dst):]); err != nil {
		return dst, err
	}
	return all, nil
}

// Whole returns the result of a blocking request as a single frame, which the caller must free. It releases r.
func Whole(r Response, err error) (*wire.Frame, error) {
	switch {
	case err != nil:
		return nil, err
	case r.Frame != nil:
		return r.Frame, nil
	case r.Source == nil:
		return wire.ReadFrame(len(r.Bytes), bytes.NewReader(r.Bytes))
	}
	defer r.Release()
	return wire.ReadFrame(r.Source.Size(), r.Source)
}

// RangeSource is a response that is encoded while it is sent. It is not safe for concurrent use, and Close
// must be called exactly once.
type RangeSource interface {
	Size() int    // size of the message in bytes
	Count() int64 // value of the message's Count field
	Read(dst []byte) (int, error)
	Close()
}

// Stream is the client's end of a bidirectional stream that is served in process. One goroutine may call Send and
// CloseSend while another calls the remaining methods.
type Stream interface {
	// Send passes an encoded request to the method, which does not retain it. It blocks while the method has
	// a backlog, and returns an error once the stream has ended.
	Send(request []byte) error
	// CloseSend says that no more requests follow. If err is not nil, it ends the stream with that status.
	CloseSend(err error)
	// Recv waits for the next response, which is valid until the next call to Recv or Close, and need not be
	// released. After the last response it returns io.EOF or the stream's status.
	Recv() (Response, error)
	// Ready reports whether Recv would return without waiting.
	Ready() bool
	// Close ends the stream and frees its resources. It must be called exactly once.
	Close()
}
