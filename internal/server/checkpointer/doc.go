// Package checkpointer makes the applied state durable, and releases what only older
// checkpoints needed.
//
// A checkpoint is taken in two phases. First the apply goroutine captures the state between two batches: it
// encodes the small stores and notes the exact lengths of the segments. Then Run makes the capture durable
// while entries continue to be applied:
//
//  1. It syncs every segment byte that the checkpoint refers to, and the raft log mark.
//  2. It writes, syncs and renames the checkpoint file. This is the commit point.
//  3. It records the checkpoint in the raft log.
//  4. It releases the segments and raft log files that only older checkpoints needed.
//
// Two checkpoints are kept, so that damage to one does not lose the store.
//
// At any time the apply goroutine may install a snapshot from another member (see Replace) while the log
// goroutine waits for it. Code that holds Manager.mu must therefore not wait for either goroutine, and every
// step first checks that the captured state is still in use.
//
// After some checkpoints, RunIndex writes the key index to a file to speed up the next startup.
package checkpointer
