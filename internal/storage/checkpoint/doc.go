// Package checkpoint stores checkpoints: files with the state of a member at one applied raft index.
// A start reads the newest one and replays the raft log from there.
//
// After Write has returned, every later Load finds the checkpoint. A crash during Write leaves
// the previous ones unchanged. Load returns nothing with a wrong checksum. File names have the
// applied index, so they sort by age.
//
// Left to others: the content of the sections, syncing the revision log before Write, and
// keeping the segments and raft entries that the checkpoints need. Only one goroutine at a time
// may write, reserve or purge in a directory. The package has no goroutine.
//
// On disk: "%016x.ckpt" (docs/reference/format/checkpoint.md), one "next.ckpt.tmp" that is being written
// or reserves space, and "*.ckpt.broken", damaged files that Load has renamed.
package checkpoint
