// Package server serves client requests: it checks and proposes them, waits for the result, and responds. It
// also connects the other parts of a member, which have their own packages (see components.go).
//
// # A write
//
// A method puts the received bytes of the request into a raft entry, stores a waiter with the
// request ID, and passes the proposal to the replica (write.go). When the entry is committed, the
// replica calls Applier.Apply (applier.go). The machine applies a batch of entries, a new view is published,
// the watch hub gets the events, and the waiters get their encoded responses (applied.go).
//
// Only one goroutine at a time calls Apply: the apply goroutine, or the log goroutine if the batch
// is quick (replica.go). So Apply must not wait for the raft log. docs/internals/locks.md has the order of
// the locks, and what else must not be waited for.
//
// # A read
//
// Package readsvc serves reads. Server only tells it whether a linearizable read can do without a read-index round,
// which is the case if this member is the leader and the only voter (read.go).
//
// # Blocking
//
// Each request has one method, which takes a caller.Call. If the call has no context, the method does not block:
// the request is left pending, and its Completion receives the response together with the rest of its batch
// (pending.go). If it cannot be served that way, the method returns caller.ErrWouldBlock before it has had any effect.
//
// # Permissions
//
// Package caller identifies the user of a request. Write permissions are checked when the write is applied, and also
// in advance, to keep unauthorized requests out of the raft log.
//
// # Limits
//
// At most maxApplyLag committed entries may wait to be applied, and replica.Config bounds the bytes of pending
// proposals. Responses that are built while entries are applied are limited to 4 MiB per batch. The others are read
// later and charged to their clients' memory accounts (deferredresponse.go). Every wait ends with the client's
// context or Stop, and the wait for consensus also ends with the request timeout.
//
// # Subsystem
//
// This directory is the subsystem that serves requests and runs a member's background work. Its
// subpackages are the parts that Server connects. It may import consensus and everything below it.
package server
