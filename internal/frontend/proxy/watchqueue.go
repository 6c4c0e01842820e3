package proxy

import (
	"context"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/memory"
)

const (
	// A queue is short while it holds less than shortQueueBytes. Replays wait for that, because waiting costs them
	// nothing. Feeds cannot wait, so they add to a longer queue for as long as the client's account has memory. After
	// that, watchers leave their feeds and later catch up from the cluster's history.
	shortQueueBytes = 64 << 10

	entryBytes = 64 // the size of a queuedResponse, with the spare capacity of the queue
)

// queuedResponse is a response that waits to be sent. Either notice or batch is set.
type queuedResponse struct {
	notice *pb.WatchResponse // a "created" or "canceled" response
	batch  *batch
	// prepaid, if not nil, is the memory that was reserved for the batch before it was received.
	prepaid *memory.Reservation

	watchID int64
	first   int32 // index of the batch's first event to send
	// The last of consecutive entries of one batch holds that batch for them all, because one write may produce a
	// response for each of thousands of watchers. The holder field is that entry's result of batch.hold.
	holder      int32
	holds       bool
	mayFragment bool
}

// prepaidHolder is the holder of an entry whose batch is prepaid, and which therefore does not call batch.hold.
const prepaidHolder = -1

// ownBytes returns the memory of the entry without its batch.
func (r queuedResponse) ownBytes() int {
	if r.notice != nil {
		return entryBytes + 2*structBytes
	}
	return entryBytes
}

// streamQueue holds the responses for one client stream, and its watchers that wait to be resumed.
// Adding to it never blocks.
type streamQueue struct {
	account *memory.Account
	ready   chan struct{} // tells the sender that there is a response
	changed chan struct{} // tells the stream that the queue has become short or that a watcher has paused

	mu      sync.Mutex
	waiting []queuedResponse
	paused  []*watcher
	bytes   int           // what the waiting responses and the response being sent keep in memory
	gate    chan struct{} // see replayGate
	closed  bool
	// arrivals is keyed by the address of the response's header, which clientv3 preserves. It has at most one entry
	// for each gRPC stream of replays.
	arrivals map[*pb.ResponseHeader]arrival
}

// arrival is a large response of a replay that is on its way through clientv3.
type arrival struct {
	memory  *memory.Reservation
	settled chan struct{} // closed when the response has been queued or dropped
}

func newStreamQueue(account *memory.Account) *streamQueue {
	return &streamQueue{account: account, ready: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// full reports whether the client must read before the stream does more work for it.
func (q *streamQueue) full() bool {
	return q.replayGate() != nil && q.account.Pressure() != memory.None
}

// replayGate returns nil if the queue is short, and otherwise a channel that is closed when it is short again.
func (q *streamQueue) replayGate() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.gate
}

// admits reports whether there is memory to add a batch from a feed.
func (q *streamQueue) admits(b *batch) bool {
	n := b.unpaidBytes()
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes+n < shortQueueBytes || q.lastLocked(b) != nil || q.account.Fits(n)
}

// lastLocked returns the last entry if it belongs to the given batch, or else nil.
func (q *streamQueue) lastLocked(b *batch) *queuedResponse {
	if n := len(q.waiting); n > 0 && q.waiting[n-1].batch == b {
		return &q.waiting[n-1]
	}
	return nil
}

// add adds a response, even to a full queue.
func (q *streamQueue) add(r queuedResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	if r.batch != nil {
		q.holdLocked(&r)
	}
	q.waiting = append(q.waiting, r)
	q.bytes += r.ownBytes()
	q.account.Add(memory.Watches, r.ownBytes())
	if q.bytes >= shortQueueBytes && q.gate == nil {
		q.gate = make(chan struct{})
	}
	signal(q.ready)
}

// holdLocked makes a new entry hold its batch.
func (q *streamQueue) holdLocked(r *queuedResponse) {
	r.holds = true
	if last := q.lastLocked(r.batch); last != nil {
		r.holder, r.prepaid = last.holder, last.prepaid
		last.holds, last.prepaid = false, nil
		return
	}
	q.bytes += r.batch.bytes
	if a, ok := q.arrivals[r.batch.header]; ok {
		r.holder, r.prepaid = prepaidHolder, a.memory
		delete(q.arrivals, r.batch.header)
		close(a.settled)
		return
	}
	r.holder = int32(r.batch.hold(q))
}

// expect takes over the memory of a large response of a replay. The queue keeps that memory until the response has
// been added and sent, or until drop is called. The returned channel is closed when the response is added or dropped.
func (q *streamQueue) expect(header *pb.ResponseHeader, r *memory.Reservation) (settled <-chan struct{}) {
	a := arrival{memory: r, settled: make(chan struct{})}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.arrivals == nil {
		q.arrivals = map[*pb.ResponseHeader]arrival{}
	}
	q.arrivals[header] = a
	return a.settled
}

// drop releases the memory of the response with the given header, if that response is still expected.
func (q *streamQueue) drop(header *pb.ResponseHeader) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if a, ok := q.arrivals[header]; ok {
		a.memory.Close()
		delete(q.arrivals, header)
		close(a.settled)
	}
}

// push adds a "created" or "canceled" response. There are at most two for each request, and the
// stream takes no requests while its queue is full. push takes ownership of r.
func (q *streamQueue) push(r *pb.WatchResponse) { q.add(queuedResponse{notice: r}) }

// resumeLater hands a watcher that needs a replay or a feed back to its stream.
func (q *streamQueue) resumeLater(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.paused = append(q.paused, w)
	signal(q.changed)
}

// forget takes a canceled watcher off the list of watchers to resume, because that watcher is no longer charged.
func (q *streamQueue) forget(w *watcher) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.paused = slices.DeleteFunc(q.paused, func(paused *watcher) bool { return paused == w })
}

// takePaused returns the next watcher to resume, or nil if there is none or the queue is not short.
func (q *streamQueue) takePaused() *watcher {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.paused) == 0 || q.gate != nil {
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
	if len(q.waiting) == 0 {
		q.waiting = nil // the array of a long backlog is no longer charged
	}
	return r, true
}

// sent releases the memory of a response that was returned by the next method.
func (q *streamQueue) sent(r queuedResponse) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.releaseLocked(r)
	if q.bytes < shortQueueBytes && q.gate != nil {
		close(q.gate)
		q.gate = nil
		signal(q.changed)
	}
}

func (q *streamQueue) releaseLocked(r queuedResponse) {
	q.bytes -= r.ownBytes()
	q.account.Add(memory.Watches, -r.ownBytes())
	if !r.holds {
		return
	}
	q.bytes -= r.batch.bytes
	if r.holder == prepaidHolder {
		r.prepaid.Close()
	} else {
		r.batch.release(int(r.holder))
	}
}

// close drops the waiting responses and all that are added later.
func (q *streamQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	for _, r := range q.waiting {
		q.releaseLocked(r)
	}
	q.waiting = nil
}
