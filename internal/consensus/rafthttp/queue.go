package rafthttp

import (
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Queue limits. Messages share their entries with the raft log, so the byte limits bound the memory that
// a queue keeps the log from freeing.
const (
	streamMessages    = 4096
	pipelineMessages  = 64
	defaultQueueBytes = 64 << 20
)

// entryCost is the memory used by an entry, excluding its data.
const entryCost = 160

// messageCost returns the approximate memory used by a message.
func messageCost(m *pb.Message) int {
	n := 256 + len(m.Context)
	for _, e := range m.Entries {
		n += entryCost + len(e.Data)
	}
	return n
}

// outcome is the result of queue.put.
type outcome int

const (
	queued outcome = iota
	closed         // there is no connection for this queue
	full
)

// queue is a bounded queue of messages. Messages that were taken still count until they are released, so
// the limit also covers what is being written.
type queue struct {
	maxMessages, maxBytes int
	wake                  chan struct{} // holds a token while messages may wait
	mu                    struct {
		sync.Mutex
		open  bool
		msgs  []*pb.Message // waiting, oldest first
		count int           // number of messages that are waiting or taken
		bytes int           // cost of those messages
	}
}

func newQueue(messages, bytes int, open bool) *queue {
	q := &queue{maxMessages: messages, maxBytes: bytes, wake: make(chan struct{}, 1)}
	q.mu.open = open
	return q
}

// put appends a message, without waking the consumer. An empty queue accepts a message even if it exceeds the
// byte limit.
func (q *queue) put(m *pb.Message) outcome {
	cost := messageCost(m)
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case !q.mu.open:
		return closed
	case q.mu.count >= q.maxMessages, q.mu.count > 0 && q.mu.bytes+cost > q.maxBytes:
		return full
	}
	q.mu.msgs = append(q.mu.msgs, m)
	q.mu.count++
	q.mu.bytes += cost
	return queued
}

// signal wakes the consumer.
func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// take moves queued messages to dst, stopping at the given message limit or at about maxBytes. It takes at
// least one message unless the queue is empty. If messages remain, it wakes the consumer again.
func (q *queue) take(dst []*pb.Message, limit, maxBytes int) []*pb.Message {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, bytes := 0, 0
	for n < len(q.mu.msgs) && n < limit && bytes < maxBytes {
		bytes += messageCost(q.mu.msgs[n])
		n++
	}
	dst = append(dst, q.mu.msgs[:n]...)
	rest := copy(q.mu.msgs, q.mu.msgs[n:])
	clear(q.mu.msgs[rest:])
	q.mu.msgs = q.mu.msgs[:rest]
	if rest > 0 {
		q.signal()
	}
	return dst
}

// takeIfSmall moves all queued messages to dst if their cost is at most maxBytes, and reports whether it did.
func (q *queue) takeIfSmall(dst []*pb.Message, maxBytes int) ([]*pb.Message, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.bytes > maxBytes {
		return dst, false
	}
	dst = append(dst, q.mu.msgs...)
	clear(q.mu.msgs)
	q.mu.msgs = q.mu.msgs[:0]
	return dst, true
}

// release stops counting the given messages, which were taken earlier, against the queue's limits.
func (q *queue) release(msgs ...*pb.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, m := range msgs {
		q.mu.count--
		q.mu.bytes -= messageCost(m)
	}
}

// setOpen opens the queue, or closes and empties it. It returns the number of dropped messages.
func (q *queue) setOpen(open bool) (dropped int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.open = open
	if open {
		return 0
	}
	for _, m := range q.mu.msgs {
		q.mu.count--
		q.mu.bytes -= messageCost(m)
	}
	dropped = len(q.mu.msgs)
	q.mu.msgs = nil
	return dropped
}
