// Package wal stores the raft log on disk in etcd's WAL format, so a member can
// take over a directory that etcd wrote, and vice versa. The format is described
// in docs/reference/format/wal.md.
//
// # Overview
//
// Append writes one batch of entries and its hard state with one WriteAt and at
// most one SyncData. Open reads the log back: all entries after a position, the
// last hard state and the member's metadata. ReadEntries reads entries for
// followers that need more than raft keeps in memory.
//
// # Guarantees
//
//   - Everything that a successful Append synced is found by every later Open. Of
//     the unsynced data, Open finds a prefix, which may be empty.
//   - A tail torn by a crash is truncated to the last good record, and a copy with
//     the suffix .broken is kept. Any other damage is a *CorruptError and the log
//     does not open, so entries are never dropped silently.
//   - Every entry that is read is checked against its checksum.
//   - With Options.Keys, entry data is never written in plaintext. See Outdated for
//     how older plaintext files are removed. If a key is missing or wrong, the log
//     does not open and no file is changed.
//   - A failed write or sync is permanent (ErrFailed). The file's content is unknown
//     afterward, so the log rejects all further writes.
//   - A full disk is detected early, because segments are preallocated and the next
//     one is created before the current one is full. SpaceOK reports a failure to
//     create it while the current segment still has free space.
//
// # The caller's responsibilities
//
// The caller interprets the entries, decides which may be released (ReleaseTo), and
// stops the member after ErrFailed.
//
// # Goroutines
//
// Each open log has one goroutine, which creates the next segment (spare.go). Append,
// SaveSnapshot and Close are serialized by a lock and are meant for a single writer.
// All other methods may be called from any goroutine.
//
// # Bytes on disk
//
// <dir>/<sequence>-<index>.wal, both 16 hex digits: segments; only the last
// one is written to. <dir>/0.tmp and 1.tmp: the next segment, deleted by Open.
// <dir>/first.tmp: the first segment of a log that is being created.
// <dir>/*.wal.broken: copies of segments with a torn tail.
package wal
