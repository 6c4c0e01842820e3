package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A client's queue holds streamQueueLength responses, plus queuedPerWatcher for each of its
// watchers, because one write may produce a response for all of them. Beyond that, watchers pause
// and later catch up from the cluster's history.
const (
	streamQueueLength = 1024
	queuedPerWatcher  = 16
)

// queuedResponse is a response that waits to be sent.
type queuedResponse struct {
	*pb.WatchResponse
	mayFragment bool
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

// offer adds events or a progress notification. It returns false if the queue is full.
func (q *streamQueue) offer(r *pb.WatchResponse, mayFragment bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= streamQueueLength+queuedPerWatcher*q.watchers {
		return false
	}
	q.waiting = append(q.waiting, queuedResponse{r, mayFragment})
	signal(q.ready)
	return true
}

// push adds a "created" or "canceled" response, even to a full queue. There are at most two for each
// request, and the stream takes no requests while it is backlogged.
func (q *streamQueue) push(r *pb.WatchResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, queuedResponse{WatchResponse: r})
	signal(q.ready)
}

// backlogged reports whether the client must read before the stream does more work for it.
func (q *streamQueue) backlogged() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) >= streamQueueLength
}

// resumeLater hands a watcher that has left its feed back to its stream.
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
	if len(q.paused) == 0 || len(q.waiting) >= streamQueueLength {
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
