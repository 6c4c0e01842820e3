package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A client's queue holds streamQueueLength responses, plus queuedPerWatcher for each of its
// watchers, because one write may produce a response for all of them. Beyond that, or beyond
// streamQueueBytes, watchers leave their feeds and later catch up from the cluster's history.
//
// Replays wait as soon as the queue holds replayQueueBytes, because waiting costs them nothing. The
// responses that are already on their way from a member may exceed either limit.
const (
	streamQueueLength = 1024
	queuedPerWatcher  = 16
	streamQueueBytes  = 16 << 20
	replayQueueBytes  = 256 << 10
)

// queuedResponse is a response that waits to be sent.
type queuedResponse struct {
	*pb.WatchResponse
	mayFragment bool
	bytes       int
}

// streamQueue holds the responses for one client stream, and its watchers that wait to be resumed.
// Adding to it never blocks.
type streamQueue struct {
	ready   chan struct{} // tells the sender that there is a response
	changed chan struct{} // tells the stream that the queue has drained or that a watcher has paused

	mu       sync.Mutex
	waiting  []queuedResponse
	paused   []*watcher
	watchers int
	bytes    int           // of the waiting responses and the one being sent
	gate     chan struct{} // see replayGate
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

// setWatchers records how many watchers the stream has.
func (q *streamQueue) setWatchers(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.watchers = n
}

// full reports whether feeds must stop adding to the queue.
func (q *streamQueue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) >= streamQueueLength+queuedPerWatcher*q.watchers || q.bytes >= streamQueueBytes
}

// replayGate returns nil if replays may go on, and otherwise a channel that is closed when they may.
func (q *streamQueue) replayGate() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.gate
}

// add adds a response, even to a full queue.
func (q *streamQueue) add(r queuedResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, r)
	q.bytes += r.bytes
	if q.bytes >= replayQueueBytes && q.gate == nil {
		q.gate = make(chan struct{})
	}
	signal(q.ready)
}

// push adds a "created" or "canceled" response. There are at most two for each request, and the
// stream takes no requests while it is backlogged.
func (q *streamQueue) push(r *pb.WatchResponse) { q.add(queuedResponse{WatchResponse: r}) }

// backlogged reports whether the client must read before the stream does more work for it.
func (q *streamQueue) backlogged() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.backloggedLocked()
}

func (q *streamQueue) backloggedLocked() bool {
	return len(q.waiting) >= streamQueueLength || q.bytes >= streamQueueBytes
}

// resumeLater hands a watcher that needs a replay or a feed back to its stream.
func (q *streamQueue) resumeLater(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.paused = append(q.paused, w)
	signal(q.changed)
}

// takePaused returns the next watcher to resume, or nil if there is none or the client is backlogged.
func (q *streamQueue) takePaused() *watcher {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.paused) == 0 || q.backloggedLocked() {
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

// next waits for a response. Its error is the reason why ctx ended.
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
	if len(q.waiting) == streamQueueLength/2 {
		signal(q.changed)
	}
	return r, true
}

// sent releases the bytes of a response that next returned.
func (q *streamQueue) sent(r queuedResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= r.bytes
	if q.bytes < replayQueueBytes && q.gate != nil {
		close(q.gate)
		q.gate = nil
	}
	if q.bytes < streamQueueBytes/2 && q.bytes+r.bytes >= streamQueueBytes/2 {
		signal(q.changed)
	}
}
