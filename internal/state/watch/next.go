package watch

import "context"

// Response is a WatchResponse without member ID and term.
type Response struct {
	WatchID        int64
	HeaderRevision int64 // 0 if compaction canceled the watcher
	Created        bool
	Canceled       bool
	Fragment       bool // the next response is a continuation of this response
	// Shared means that the caller need not copy Events, because they stay charged to the hub until the next
	// response is taken.
	Shared          bool
	CompactRevision int64
	CancelReason    string
	// Events are marshaled mvccpb.Event messages. They are immutable and shared, and the caller may retain them.
	Events [][]byte
	// EventBytes is the size of Events in a WatchResponse, including tags and lengths.
	EventBytes int
}

// Next waits for the stream's next response. It fails only with the context's error or ErrClosed. Only one
// goroutine at a time may call it, and only for streams without a ReadyList. Call it only after the previous
// response has been sent.
func (s *Stream) Next(ctx context.Context) (Response, error) {
	var one [1]Response
	for {
		n, _, err := s.take(one[:], maxInt)
		if n > 0 || err != nil {
			return one[0], err
		}
		select {
		case <-s.notify:
		case <-ctx.Done():
			return Response{}, ctx.Err()
		}
	}
}
