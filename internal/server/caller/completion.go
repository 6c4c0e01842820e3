package caller

import "keelson/internal/base/wire"

// Completion is where the answer to a request goes that no goroutine waits for.
type Completion interface {
	// Client is asked only while the request is let in.
	Client
	// Answer is the last call, once, on any goroutine, and must not block. Either err is
	// not nil; or large is a frame, from now on the Completion's; or msg is the
	// encoded answer, valid during the call only.
	Answer(msg []byte, large *wire.Frame, err error)
	// AnswerFrom is Answer with one that is made while it is sent. It blocks until then,
	// and closes src.
	AnswerFrom(src RangeSource)
	// Keep is called while the request is let in: raw is a copy of its bytes that does not
	// change until Answer has returned.
	Keep(raw []byte)
	// Lane is what to flush when the answers of a batch were given.
	Lane() Lane
}

// Lane sends the answers of many Completions on when it is flushed.
type Lane interface{ Flush() }

// RangeSource is an answer that is made while it is sent. One goroutine uses it;
// Close is called once.
type RangeSource interface {
	Size() int    // bytes of the message
	Count() int64 // as in the message
	Read(dst []byte) (int, error)
	Close()
}

// Whole returns an answer that came as a frame or as a source, which is closed, as a frame.
func Whole(f *wire.Frame, src RangeSource, err error) (*wire.Frame, error) {
	if src == nil {
		return f, err
	}
	defer src.Close()
	return wire.ReadFrame(src.Size(), src)
}
