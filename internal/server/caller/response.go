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
