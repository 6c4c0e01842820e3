// Package wal is the raft log on disk, in etcd's WAL format: a member can
// continue in a directory that etcd wrote, and the other way round.
// docs/reference/format/wal.md draws the bytes.
//
// # Job
//
// Append writes one batch of entries and its hard state with one WriteAt and at
// most one SyncData. Open reads the log back: all entries after a position, the
// last hard state and the member's metadata. ReadEntries reads entries for
// followers that need more than raft keeps in memory.
//
// # Promises
//
//   - What a successful Append synced is found by every later Open. Of what was
//     not synced a prefix is found, or nothing.
//   - A tail torn by a crash is truncated to the last good record. A copy with
//     the suffix .broken is kept. Any other damage is a *CorruptError and the log
//     does not open: entries are never dropped silently.
//   - Every entry that is read is checked against its checksum.
//   - With Options.Keys no file has the data of an entry in plaintext, except those
//     written before. Outdated says how these are removed. A log whose key is
//     missing or wrong does not open, and no file is changed.
//   - A failed write or sync is permanent (ErrFailed): the content of the file
//     is unknown after it, so the log refuses all further writes.
//   - A full disk is detected early: segments are preallocated, and the next one
//     exists before the current one is full. SpaceOK reports when it cannot be
//     created, while the current segment still has room.
//
// # Left to others
//
// Which entries may be released (ReleaseTo), what entries mean, and stopping the
// member after ErrFailed.
//
// # Goroutines
//
// One per open log, which creates the next segment (spare.go). Append,
// SaveSnapshot and Close are serialised by a lock and meant for one log writer.
// All other methods may be called from any goroutine.
//
// # Bytes on disk
//
// <dir>/<sequence>-<index>.wal, both 16 hex digits: segments; only the last
// one is written to. <dir>/0.tmp and 1.tmp: the next segment, deleted by Open.
// <dir>/first.tmp: the first segment of a log that is being created.
// <dir>/*.wal.broken: copies of segments with a torn tail.
package wal
