// Package scrub detects and repairs silent data corruption on disk.
//
// A Manager reads each of the member's files once per interval: the segments and sidecars of the
// revision log, the checkpoints, the raft log and the keyring. It reads at most bytesPerS, and pauses
// between reads so that syncs are not delayed. A file counts as damaged when two reads of it fail.
//
// Progress is saved to the file member/scrub every few minutes during a scrub, so that the Manager
// can resume after a restart.
//
// # Repair
//
// When a read encounters a damaged record, Records fetches a copy from another member and has the
// segment rewritten. A damaged checkpoint is replaced by a new one, and the keyring is rewritten from
// memory. After three repairs within a week, files are no longer repaired, although reads still fetch
// records from other members.
//
// # Goroutines
//
// Run reads the files on the caller's goroutine.
package scrub
