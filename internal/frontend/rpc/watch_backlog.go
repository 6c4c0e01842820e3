package rpc

import (
	"bytes"
	"slices"
	"time"

	"keelson/internal/base/memory"
	"keelson/internal/state/watch"
)

// A request of a Watch stream waits in the stream's backlog while the client has not read the responses to earlier
// requests, while a permission is being checked, or while there is no memory for a new watcher. Blocking the
// connection's reader instead would delay all other calls on the connection.
//
// The backlog grows as long as there is memory, because a client may send all its requests before it reads anything.
// After that the stream gets no more flow-control window.

const (
	// waitingRequestBytes is the size of a request in the backlog, and waitingCreateBytes is what a create
	// request adds besides its keys.
	waitingRequestBytes, waitingCreateBytes = 48, 96
	// spareBacklogBytes may wait behind the first request before the stream is throttled, so that cancel requests
	// still arrive while a create request waits for memory.
	spareBacklogBytes = 4 << 10
	// largeRequestBytes is the size from which a request is not kept once the account is full.
	largeRequestBytes = 16 << 10
)

// reasonNoMemory is the cancel_reason for a create request that has waited in vain.
const reasonNoMemory = "etcdserver: no memory for another watcher; cancel some watchers or raise --memory-limit"

// watchRequest is a decoded request. It is a progress request unless create or cancel is set.
type watchRequest struct {
	create *watch.CreateRequest
	cancel bool
	id     int64 // of the watcher to cancel
}

// bytes returns the memory that r uses in the backlog.
func (r watchRequest) bytes() int {
	if r.create == nil {
		return waitingRequestBytes
	}
	return waitingRequestBytes + waitingCreateBytes + len(r.create.Key) + len(r.create.End)
}

// watchBacklog holds the waiting requests of a stream. It is guarded by watchCall.mu.
type watchBacklog struct {
	requests  []watchRequest
	bytes     int  // what the requests are charged
	throttled bool // the stream gets no flow-control window
	retrying  bool // the hub is going to call Retry
	// blocked is set while the first request waits for memory, and blockedSince is when Retry first noticed that.
	// The time is kept until a watcher is created or the backlog is empty, so that each of many requests that must
	// be rejected does not wait anew.
	blocked      bool
	blockedSince time.Time
	overdue      bool // memory.WatcherPatience has passed since blockedSince
	counted      bool // the budget's reports include the wait
}

func (b *watchBacklog) isLong() bool {
	return len(b.requests) > 0 && b.bytes-b.requests[0].bytes() > spareBacklogBytes
}

// cloneCreate returns a copy of r that does not refer to the connection's buffer.
func cloneCreate(r *watch.CreateRequest) *watch.CreateRequest {
	clone := *r
	clone.Key, clone.End = bytes.Clone(r.Key), bytes.Clone(r.End)
	return &clone
}

// keepLocked adds a request to the backlog. It returns false if the client must be turned away instead.
func (f *watchCall) keepLocked(r watchRequest) bool {
	b := &f.backlog
	paid := f.memory.TryGrow(memory.Watches, r.bytes())
	if !paid {
		// The window bounds what else arrives on this stream, but each stream could bring one request of any size.
		if r.bytes() >= largeRequestBytes && f.memory.Pressure() == memory.Full {
			return false
		}
		f.memory.Add(memory.Watches, r.bytes())
	}
	kept := watchRequest{cancel: r.cancel, id: r.id}
	if r.create != nil {
		kept.create = cloneCreate(r.create)
	}
	b.requests = append(b.requests, kept)
	b.bytes += r.bytes()
	if !paid && b.isLong() {
		f.throttleLocked(true)
	}
	f.waiting.Store(true)
	f.catchUpLocked() // the pump may have made space before it could see the request
	return true
}

func (f *watchCall) throttleLocked(on bool) {
	if f.backlog.throttled != on {
		f.backlog.throttled = on
		f.call.Throttle(on)
	}
}

// countWaitLocked tells the budget whether the stream is waiting for memory.
func (f *watchCall) countWaitLocked(waiting bool) {
	switch {
	case waiting && !f.backlog.counted:
		f.memory.CountWaiting(1)
	case !waiting && f.backlog.counted:
		f.memory.CountWaiting(-1)
	}
	f.backlog.counted = waiting
}

// catchUpRequests processes the waiting requests as far as possible. The pump calls it after taking responses from
// the stream.
func (f *watchCall) catchUpRequests() {
	if !f.waiting.Load() {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.catchUpLocked()
}

func (f *watchCall) catchUpLocked() {
	b := &f.backlog
	b.blocked = false
	for len(b.requests) > 0 && !f.asking && f.stream.HasSpace() {
		r := b.requests[0]
		f.memory.Add(memory.Watches, -r.bytes()) // the keys must not count twice
		done := f.serveLocked(r)
		if !done {
			f.memory.Add(memory.Watches, r.bytes())
			b.blocked = true
			break
		}
		b.bytes -= r.bytes()
		b.requests[0] = watchRequest{}
		b.requests = b.requests[1:]
	}
	f.countWaitLocked(b.blocked)
	if len(b.requests) == 0 {
		f.throttleLocked(false)
		*b = watchBacklog{retrying: b.retrying}
		f.waiting.Store(false)
		return
	}
	if (b.blocked || b.throttled) && !b.retrying {
		b.retrying = true
		f.stream.RetryLater()
	}
}

// Retry implements watch.Owner.
func (f *watchCall) Retry(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := &f.backlog
	b.retrying = false
	if b.blocked {
		if b.blockedSince.IsZero() {
			b.blockedSince = now
		}
		b.overdue = now.Sub(b.blockedSince) >= memory.WatcherPatience
		f.overtakeLocked()
	}
	if !b.isLong() || f.memory.Fits(largeRequestBytes) {
		f.throttleLocked(false)
	}
	f.catchUpLocked()
}

// overtakeLocked serves the waiting requests that concern existing watchers, so that a create request that waits
// for memory does not keep the client from freeing some, or from learning how far its watchers are.
func (f *watchCall) overtakeLocked() {
	f.backlog.requests = slices.DeleteFunc(f.backlog.requests, func(r watchRequest) bool {
		switch {
		case r.cancel && f.stream.HasWatcher(r.id):
			f.stream.Cancel(r.id)
		case r.create == nil && !r.cancel && f.watchers > 0 && f.stream.HasSpace():
			f.stream.Progress()
		default:
			return false
		}
		f.memory.Add(memory.Watches, -r.bytes())
		f.backlog.bytes -= r.bytes()
		return true
	})
}

// dropBacklogLocked releases the requests of a stream that has ended.
func (f *watchCall) dropBacklogLocked() {
	f.memory.Add(memory.Watches, -f.backlog.bytes)
	f.countWaitLocked(false)
	f.backlog = watchBacklog{}
}
