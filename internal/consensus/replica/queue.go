package replica

import (
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
)

// queue passes raft's storage messages to the log or the apply goroutine, its consumer. It is
// bounded by raft, which stops when too much is outstanding, and by Receive, which drops entries
// while too many wait to be stored.
type queue struct {
	mu      sync.Mutex
	cond    *sync.Cond
	items   []*pb.Message
	later   *pb.Message // follows the items, but does not wake the consumer; see putLater
	tasks   []func()
	nudged  bool
	closed  bool
	busy    bool // the consumer is working, or the queue is claimed
	claimed bool
}

func newQueue() *queue {
	q := &queue{}
	q.cond = sync.NewCond(&q.mu)
	return q
}

func (q *queue) put(m *pb.Message) {
	q.mu.Lock()
	q.includeLaterLocked()
	q.items = append(q.items, m)
	wake := !q.busy
	q.mu.Unlock()
	if wake {
		q.cond.Signal()
	}
}

// putLater queues a message that the consumer takes along with its next work. If the last message in the queue is
// of the same kind, m replaces it.
func (q *queue) putLater(m *pb.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.later = m
}

func (q *queue) includeLaterLocked() {
	if q.later != nil {
		q.items = append(q.items, q.later)
		q.later = nil
	}
}

// claim makes the caller the consumer until it calls release. It returns false if the consumer is not idle.
func (q *queue) claim() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.busy || q.closed || q.nudged || len(q.items) > 0 || len(q.tasks) > 0 {
		return false
	}
	q.busy, q.claimed = true, true
	return true
}

// release ends a claim.
func (q *queue) release() {
	q.mu.Lock()
	q.busy, q.claimed = false, false
	wake := q.nudged || q.closed || len(q.items) > 0 || len(q.tasks) > 0
	q.mu.Unlock()
	if wake {
		q.cond.Signal()
	}
}

// do runs f on the consumer goroutine, after everything queued before it. It returns false if the queue is closed.
func (q *queue) do(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.tasks = append(q.tasks, f)
	q.cond.Signal()
	return true
}

// nudge makes the take method return even if nothing is queued.
func (q *queue) nudge() {
	q.mu.Lock()
	q.nudged = true
	q.mu.Unlock()
	q.cond.Signal()
}

// take returns everything that is queued. It reuses the memory of the spent slice, which is its previous
// result. If the wait argument is true, take blocks until there is work or the queue is nudged or closed. The
// caller must run the tasks after handling the items. ok is false if the queue is closed.
func (q *queue) take(spent []*pb.Message, wait bool) (items []*pb.Message, tasks []func(), ok bool) {
	clear(spent)
	q.mu.Lock()
	defer q.mu.Unlock()
	// If the wait argument is false, the consumer stays busy, because it never became idle.
	for q.claimed || wait && len(q.items) == 0 && len(q.tasks) == 0 && !q.nudged && !q.closed {
		q.busy = q.claimed
		q.cond.Wait()
	}
	q.nudged, q.busy = false, true
	if q.closed {
		return nil, nil, false
	}
	q.includeLaterLocked()
	items, q.items = q.items, spent[:0]
	tasks, q.tasks = q.tasks, nil
	return items, tasks, true
}

func (q *queue) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.cond.Broadcast()
}
