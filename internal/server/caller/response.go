package caller

import (
	"io"
	"slices"

	"keelson/internal/base/wire"
)

// Response is an encoded response in one of three forms. At most one field is set. Whoever receives a Response
// owns it, and must send it or call Release, AppendTo or Whole.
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
