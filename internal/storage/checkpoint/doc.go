// Package checkpoint stores checkpoints: files with the state of a member at one applied raft index.
// At startup, a member reads the newest checkpoint and replays the raft log from there.
//
// Once Write has returned, every later Load finds the checkpoint. A crash during Write leaves
// the previous checkpoints unchanged. Load never returns data with a bad checksum. File names
// contain the applied index, so they sort by age.
//
// The caller is responsible for the content of the sections, for syncing the revision log before
// Write, and for keeping the segments and raft entries that the checkpoints need. Only one goroutine
// at a time may write, reserve or purge in a directory. The package starts no goroutines.
//
// On disk: "%016x.ckpt" (docs/reference/format/checkpoint.md), one "next.ckpt.tmp" that is being written
// or reserves space, and "*.ckpt.broken", damaged files that Load has renamed.
package checkpoint
