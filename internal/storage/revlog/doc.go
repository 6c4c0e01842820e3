// Package revlog keeps the values of the store on disk: an append-only log of
// records in revision order, cut into segment files.
//
//	Append --> tail buffer --> active segment --> sealed segments + sidecars
//	           (heap)          (preallocated)     (immutable, mapped)
//	                                                   |
//	                                 Reclaim rewrites those with many dead records
//
// # Job
//
// A record has a revision, the fields that the key index needs (Meta), and a
// payload: the marshalled mvccpb.KeyValue, opaque here. Records are found by
// revision, through a position table per segment. So Reclaim can move them, and
// their users do not notice.
//
// # Promises
//
//   - A published record is found by every later View, until it is marked dead and
//     reclaimed. A View keeps all records that it had when it was published.
//   - No data with a wrong checksum is returned: reads and Open return a
//     *CorruptError with file and offset instead. With Options.Repair a read returns the record from
//     elsewhere, if there is one.
//   - After SyncTo(m), Open(m) restores exactly the records and marks of m, whatever
//     was written, marked or reclaimed since. This ends when Retain is called
//     without m.
//   - With Options.Keys new files are encrypted, and Reclaim rewrites the others. A missing or
//     wrong key is an error of its own, after which no file was changed.
//   - A failed write or sync is final: every later call that stores anything returns
//     that error. On a full disk SpaceOK fails one whole segment before Append does.
//
// # Left to others
//
// Nothing is durable before SyncTo: the raft log has what is newer than the last
// checkpoint. The checkpoint file stores the Manifest. The index decides which
// records are dead. Marks made after Capture must be made again after Open.
//
// # Goroutines
//
// The housekeeper preallocates segments, finishes sealed ones (truncate, sync,
// sidecar), and closes and deletes unused files. It ends with Close, or after the
// last file of a retired log. A MetaWalk reads each sidecar in a short goroutine,
// which Close awaits.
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
