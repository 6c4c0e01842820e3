// Package checkpointer makes the applied state durable, and releases what only older
// checkpoints needed.
//
// A checkpoint is taken in two parts. The apply goroutine captures the state between two
// batches: the small stores encoded, the exact lengths of the segments. Then Run makes it
// durable while entries go on being applied:
//
//  1. every byte of the segments that it names is synced, and the mark of the raft log
//  2. the checkpoint file is written, synced, renamed      <- it counts from here
//  3. the raft log gets a record of it
//  4. what only older checkpoints needed is released: segments, files of the raft log
//
// Two checkpoints are kept, so that a damaged one does not lose the store.
//
// A state received from another member may be installed meanwhile (Replace), by the apply
// goroutine while the log goroutine waits for it. So neither may be waited for with
// Manager.mu held, and every step checks first whether the captured state is still the
// one in use.
//
// After some checkpoints RunIndex writes the key index to a file, from which a start loads
// it sooner.
package checkpointer
