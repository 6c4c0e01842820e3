// Package scrub finds bytes that have changed on disk.
//
// A Manager reads each file of the member once in an interval: the segments and sidecars of the
// revision log, the checkpoints, the raft log and the keyring. It reads at most bytesPerS, and pauses
// between reads so that syncs are not delayed. A file counts as damaged when two reads of it fail.
//
// The position is kept in the file member/scrub, which is written every few minutes while files are
// read. After a restart the Manager goes on there.
//
// # Repair
//
// Records gets a damaged record from another member, for the read that has met it, and has the segment
// written again. A damaged checkpoint is replaced by a new one, and the keyring is written from
// memory. After three repairs within a week files are no longer repaired; reads still get records from
// other members.
//
// # Goroutines
//
// Run reads the files. It belongs to the caller.
package scrub
