// Package transfer sends the whole state of a member to another one. A member needs this if the
// others have dropped the raft log entries that it is missing (docs/internals/flow-catchup.md).
//
// # Job
//
//	sender    State --> WriteRecords, to a member of this software (docs/reference/format/transfer.md)
//	                --> WriteDB, to etcd: its database file
//	receiver  stream --> Receive --> Incoming: a durable revision log in its own
//	          directory, and the checkpoint that names it, not written yet
//	          Incoming.Open --> the store with its index
//
// # Promises
//
//   - Receive returns after every byte that the checkpoint names is durable. Until the
//     checkpoint is written, a start finds the old state and deletes the new directory. After
//     that it finds the new state. The switch is atomic.
//   - A stream that is short, damaged or out of order, or whose index, term or configuration
//     differ from its message, is an error and leaves no files. No input causes a panic, or
//     uses more memory than a constant plus the largest record received.
//   - The received state returns the same results as the sender's for every read, watch and
//     HashKV, also from the cache of compaction hashes.
//
// # Left to others
//
// When to transfer, pace and concurrency: a member needs only one Receive at a time. The server
// writes the checkpoint and switches to the new state.
//
// # Goroutines
//
// None, except the housekeeper of the new revision log.
//
// # Bytes on disk
//
//	<state dir>/revlog-<index, 16 hex digits>[-n]/  the new log, later the one in use
//	  .../received.db                               etcd's database file while it is read
package transfer
