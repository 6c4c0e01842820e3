// Package replica runs raft (go.etcd.io/raft/v3) for one member. It batches proposals and messages,
// stores raft's log, sends raft's messages, and applies committed entries and snapshots to the
// Machine in log order. It knows nothing about keys, clients or requests.
//
// # Goroutines
//
// Start starts three goroutines, and Stop ends them. They are labeled in profiles:
//
//	loop    steps raft for ticks and for work that others leave to it. It never waits for the other two.
//	log     writes everything queued for the log with one write and at most one sync, then steps raft
//	        with the acknowledgements. It waits for apply only to install a snapshot.
//	apply   applies everything committed as one batch, then steps raft with the acknowledgement. When
//	        idle it does the machine's background work in small slices. It waits for the raft lock only
//	        to change raft's configuration.
//
// With a Spool, a fourth goroutine moves forwarded proposals from the disk to the inbox (overflow.go).
//
// All input for raft goes through the inbox. A goroutine that holds the raft lock drains the
// inbox, steps raft with its content and carries out the result; this is called a pass. The three
// goroutines, the proposing goroutines and the readers of the peers' streams all run passes (process.go).
// The log goroutine and the readers also apply entries that are quick to apply.
//
// This design uses raft's AsyncStorageWrites: peers receive a batch while it is still being synced locally.
// An entry counts as stored locally once its sync has completed.
//
// # Guarantees
//
// An entry is applied only when a quorum has synced it. A proposal given to raft may be lost or
// committed later. A proposal that was withdrawn in time, or is bound to a past term, is never committed. A storage
// error is final: the replica stops, calls Machine.Failed and acknowledges nothing more. It never
// repeats a failed sync.
//
// A snapshot is acknowledged when the state is installed and recorded in the log, both durably
// (install.go). A configuration change is applied only when the commit index that covers it is
// durable, so a member never restarts with an older configuration.
//
// A member whose disk is full or stalled leaves the leadership and its clients to healthier members
// (condition.go). A leader that is to be removed transfers the leadership first (members.go). A
// follower gets a snapshot in place of entries that the leader cannot read (unreadable.go). A member
// whose log has lost acknowledged entries stops (lostlog.go). Messages that would make raft panic
// are rejected (receive.go).
//
// # Limits
//
//	own proposals        MaxPendingBytes, then ErrBusy
//	a leader's log       MaxBacklogBytes ahead of the machine, then own and forwarded proposals wait
//	messages of peers    MaxReceivedMessages and MaxReceivedBytes, then they are dropped
//	forwarded proposals  the same limits again, then they wait in the Spool; dropped if that is full
//	entries to store     MaxUnstoredBytes, then entries of a leader are dropped
//	sent to a follower   MaxInflightBytes ahead of its acknowledgements
//	committed entries    MaxBatchBytes in one step of raft
//	entries in memory    CacheBytes
//
// Older entries are read from disk for followers that lag: 1 MiB for each acknowledgment and at
// most 4 MiB in one pass. That delays heartbeats by a few milliseconds, or by some tens if the disk
// has to seek.
//
// # Out of scope
//
// The caller transfers snapshots (Snapshots), maintains connections (Transport), interprets requests
// (Machine), and decides when entries may be deleted and whether a member may be added or removed.
package replica
