// Package server serves requests: it checks and proposes them, waits for the result, and answers.
// It connects the other parts of a member, which have their own packages (parts.go).
//
// # A write
//
// A method puts the received bytes of the request into a raft entry, stores a waiter with the
// request ID, and passes the proposal to the replica (write.go). When the entry is committed, the
// replica calls Apply (applied.go). The machine applies the whole batch, a new view is published,
// the watch hub gets the events, and the waiters get their encoded responses.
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
// Hot requests have no goroutine that waits: they are asynchronous (async.go). A Completion gets
// the response, with the others of its batch.
//
// # Permissions
//
// Package caller finds the user of a request. The permissions for writes are checked when they are
// applied. Those for reads are checked before and after the read.
//
// # Limits
//
// Committed entries that are not applied: maxApplyLag. Bytes of proposals that wait:
// replica.Config. Responses that are built while others wait: 4 MiB for a batch of entries, and for
// the reads that end together. Responses that are read while they are sent: Config.AnswerBytes, and
// a part of it for one client (budget.go). Each wait ends with the context of the client, the
// request timeout or Stop.
//
// # Subsystem
//
// This directory is the subsystem that serves requests and runs a member's background work. Its
// subpackages are the parts that Server connects. It may import consensus and everything below it.
package server
