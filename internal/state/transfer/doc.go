// Package transfer sends a snapshot of a member's whole state to another member. A member needs a snapshot
// when the other members have already dropped the raft log entries that it is missing; see
// docs/internals/flow-catchup.md.
//
// # Overview
//
//	sender    State --> WriteRecords, to a Keelson member (docs/reference/format/transfer.md)
//	                --> WriteDB, to etcd: its database file
//	receiver  stream --> Receive --> Incoming: a durable revision log in its own
//	          directory, and the checkpoint that names it, not written yet
//	          Incoming.Open --> the store with its index
//
// # Guarantees
//
//   - Receive returns once every byte that the checkpoint refers to is durable. Writing the
//     checkpoint is the atomic switch: a restart before that write finds the old state and deletes
//     the new directory, and a restart after that write finds the new state.
//   - A stream that is short, damaged or out of order, or whose index, term or configuration
//     differ from its message, is an error and leaves no files. No input causes a panic, or
//     uses more memory than a constant plus the largest record received.
//   - The received state returns the same results as the sender's for every read, watch and
//     HashKV, including results from the cache of compaction hashes.
//
// # Out of scope
//
// The caller decides when to transfer, at what pace and with what concurrency; a member needs only one
// Receive at a time. The server writes the checkpoint and switches to the new state.
//
// # Goroutines
//
// The package starts no goroutines, except for the housekeeper of the new revision log.
//
// # Bytes on disk
//
//	<state dir>/revlog-<index, 16 hex digits>[-n]/  the new log, later the one in use
//	  .../received.db                               etcd's database file while it is read
package transfer
