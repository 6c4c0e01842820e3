package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A client's queue holds streamQueueBytes. Beyond that, watchers leave their feeds and later catch up
// from the cluster's history. Events that several watchers of the stream share count only once, because
// one write may produce a response for each of thousands of watchers.
//
// Replays wait as soon as the queue holds replayQueueBytes, because waiting costs them nothing. The
// responses that are already on their way from a member may exceed either limit.
const (
	streamQueueBytes = 16 << 20
	replayQueueBytes = 256 << 10

	entryBytes    = 24  // the size of a queuedResponse
	responseBytes = 256 // the approximate size of a decoded response or event, without keys and values
)

// queuedResponse is a response that waits to be sent.
type queuedResponse struct {
	// A response with events or progress is shared by the watchers of a feed. It is sent with this entry's watchID.
	response    *pb.WatchResponse
	watchID     int64
	bytes       int32 // what the entry counts toward the queue's size
	mayFragment bool
}

// streamQueue holds the responses for one client stream, and its watchers that wait to be resumed.
// Adding to it never blocks.
type streamQueue struct {
	ready   chan struct{} // tells the sender that there is a response
	changed chan struct{} // tells the stream that the queue has drained or that a watcher has paused

	mu      sync.Mutex
	waiting []queuedResponse
	paused  []*watcher
	bytes   int           // total size of the waiting responses and the response being sent
	gate    chan struct{} // see replayGate
}

func newStreamQueue() *streamQueue {
	return &streamQueue{ready: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// full reports whether the client must read before feeds add to the queue, and before the stream does
// more work for it.
func (q *streamQueue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes >= streamQueueBytes
}

// replayGate returns nil if replays may go on, and otherwise a channel that is closed when they may.
func (q *streamQueue) replayGate() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.gate
}

// add adds a response of the given size in bytes, even to a full queue.
func (q *streamQueue) add(r queuedResponse, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r.bytes = entryBytes
	if n := len(q.waiting); n == 0 || q.waiting[n-1].response != r.response {
		r.bytes += int32(min(size, streamQueueBytes)) // a larger response fills the queue all the same
	}
	q.waiting = append(q.waiting, r)
	q.bytes += int(r.bytes)
	if q.bytes >= replayQueueBytes && q.gate == nil {
		q.gate = make(chan struct{})
	}
	signal(q.ready)
}

// push adds a "created" or "canceled" response. There are at most two for each request, and the
// stream takes no requests while its queue is full. push takes ownership of r.
func (q *streamQueue) push(r *pb.WatchResponse) {
	q.add(queuedResponse{response: r}, responseBytes)
}

// resumeLater hands a watcher that needs a replay or a feed back to its stream.
func (q *streamQueue) resumeLater(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.paused = append(q.paused, w)
	signal(q.changed)
}

// takePaused returns the next watcher to resume, or nil if there is none or the queue is full.
func (q *streamQueue) takePaused() *watcher {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.paused) == 0 || q.bytes >= streamQueueBytes {
		return nil
	}
	w := q.paused[0]
	q.paused[0] = nil
	q.paused = q.paused[1:]
	if len(q.paused) > 0 {
		signal(q.changed)
	}
	return w
}

// next waits for a response. If ctx is done first, it returns the context's cause.
func (q *streamQueue) next(ctx context.Context) (queuedResponse, error) {
	for ctx.Err() == nil {
		r, ok := q.pop()
		if ok {
			return r, nil
		}
		select {
		case <-q.ready:
		case <-ctx.Done():
		}
	}
	return queuedResponse{}, context.Cause(ctx)
}

func (q *streamQueue) pop() (queuedResponse, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return queuedResponse{}, false
	}
	r := q.waiting[0]
	q.waiting[0] = queuedResponse{}
	q.waiting = q.waiting[1:]
	return r, true
}

// sent releases the bytes of a response that was returned by the next method.
func (q *streamQueue) sent(r queuedResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= int(r.bytes)
	if q.bytes < replayQueueBytes && q.gate != nil {
		close(q.gate)
		q.gate = nil
	}
	if q.bytes < streamQueueBytes/2 && q.bytes+int(r.bytes) >= streamQueueBytes/2 {
		signal(q.changed)
	}
}
