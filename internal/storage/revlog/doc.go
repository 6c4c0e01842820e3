// Package revlog keeps the values of the store on disk: an append-only log of
// records in revision order, cut into segment files.
//
//	Append --> tail buffer --> active segment --> sealed segments + sidecars
//	           (heap)          (preallocated)     (immutable, mapped)
//	                                                   |
//	                                 Reclaim rewrites those with many dead records
//
// # Overview
//
// A record consists of a revision, the fields that the key index needs (Meta), and a
// payload: the marshaled mvccpb.KeyValue, which is opaque to this package. Records are
// looked up by revision through a per-segment position table, so Reclaim can move them
// without callers noticing.
//
// # Guarantees
//
//   - A published record is visible in every later View until it is marked dead and
//     reclaimed. A View keeps all the records that it had when it was published.
//   - Data with a bad checksum is never returned. Reads and Open return a *CorruptError
//     with the file and offset instead, unless Options.Repair can supply another copy
//     of the record for a read.
//   - After SyncTo(m), Open(m) restores exactly the records and marks of m, no matter
//     what has been written, marked or reclaimed since. This holds until Retain is
//     called without m.
//   - With Options.Keys, new files are encrypted and Reclaim rewrites the others. A missing
//     or wrong key is reported as a distinct error and leaves all files unchanged.
//   - A failed write or sync is permanent: every later call that stores anything returns
//     the same error. On a full disk, SpaceOK fails a whole segment before Append does.
//
// # The caller's responsibilities
//
// Nothing is durable before SyncTo, so the caller relies on the raft log for everything
// newer than the last checkpoint. The caller stores the Manifest in the checkpoint file
// and decides which records are dead. Marks made after Capture must be repeated after Open.
//
// # Goroutines
//
// The housekeeper preallocates segments, finishes sealed ones (truncate, sync,
// sidecar), and closes and deletes unused files. It exits on Close, or once the last
// file of a retired log is deleted. A MetaWalk reads each sidecar in a short-lived
// goroutine, which Close waits for.
//
// Append, Publish, MarkDead, Capture, Rotate and Metas belong to one goroutine, the
// applier. All other methods may be called from any goroutine.
//
// # Bytes on disk
//
//	<id, 16 hex digits>.seg       a segment   docs/reference/format/segment.md
//	<id, 16 hex digits>.idx       its sidecar docs/reference/format/sidecar.md
//	<id, 16 hex digits>.idx.tmp   a sidecar being written
package revlog
