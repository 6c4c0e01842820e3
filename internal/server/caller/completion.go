package caller

import "keelson/internal/base/wire"

// Completion receives the response to an asynchronous request, for which no goroutine waits.
type Completion interface {
	// Client's methods are called only while the request is being admitted.
	Client
	// Respond delivers the response. It is the last call on the Completion, is made once on any goroutine, and must not
	// block. If err is not nil, the response is that error. Otherwise, if large is not nil, the response is that frame,
	// which the Completion now owns. Otherwise msg holds the encoded response and is valid only during the call.
	Respond(msg []byte, large *wire.Frame, err error)
	// RespondFrom is like Respond for a response that is encoded while it is sent. It blocks until the response is
	// sent, and closes src.
	RespondFrom(src RangeSource)
	// Keep is called while the request is being admitted. The raw argument is a copy of the request's bytes that stays
	// unchanged until Respond returns.
	Keep(raw []byte)
	// Flusher returns what to flush after all responses of a batch have been delivered.
	Flusher() Flusher
}

// Flusher sends the buffered responses of many Completions at once.
type Flusher interface{ Flush() }

// RangeSource is a response that is encoded while it is sent. It is not safe for concurrent use, and Close
// must be called exactly once.
type RangeSource interface {
	Size() int    // size of the message in bytes
	Count() int64 // value of the message's Count field
	Read(dst []byte) (int, error)
	Close()
}

// Whole returns a response as a single frame. If the response is a source, Whole reads and closes it.
func Whole(f *wire.Frame, src RangeSource, err error) (*wire.Frame, error) {
	if src == nil {
		return f, err
	}
	defer src.Close()
	return wire.ReadFrame(src.Size(), src)
}
