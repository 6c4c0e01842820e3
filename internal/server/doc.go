// Package server serves client requests: it checks and proposes them, waits for the result, and responds. It
// also connects the other parts of a member, which have their own packages (see components.go).
//
// # A write
//
// A method puts the received bytes of the request into a raft entry, stores a waiter with the
// request ID, and passes the proposal to the replica (write.go). When the entry is committed, the
// replica calls Applier.Apply (applier.go). The machine applies the whole batch, a new view is published,
// the watch hub gets the events, and the waiters get their encoded responses (applied.go).
//
// Only one goroutine at a time calls Apply: the apply goroutine, or the log goroutine if the batch
// is quick (replica.go). So Apply must not wait for the raft log. docs/internals/locks.md has the order of
// the locks, and what else must not be waited for.
//
// # A read
//
// A serializable read uses the published view. A linearizable one first waits for a read-index
// round (package readindex), unless this member is the leader and the only voter.
//
// # Asynchronous requests
//
// Requests on the hot path are asynchronous: no goroutine waits for them (async.go). A Completion receives the
// response together with the rest of its batch.
//
// # Permissions
//
// Package caller identifies the user of a request. Write permissions are checked when the write is
// applied. Read permissions are checked both before and after the read.
//
// # Limits
//
// At most maxApplyLag committed entries may wait to be applied, and replica.Config bounds the bytes of pending
// proposals. Responses that are built while other requests wait are limited to 4 MiB per batch of entries or
// reads. Streamed responses are limited to Config.ResponseBudget, of which each client gets a share (budget.go).
// Every wait ends with the client's context, the request timeout or Stop.
//
// # Subsystem
//
// This directory is the subsystem that serves requests and runs a member's background work. Its
// subpackages are the parts that Server connects. It may import consensus and everything below it.
package server
