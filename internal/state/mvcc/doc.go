// Package mvcc is the multi-version key space: every change creates a revision, and a range can
// be read at any revision that is not compacted.
//
// It combines two packages and adds the rules of the v3 API. The revision log (package revlog)
// stores the values by revision, on disk. The key index (package mvcc/keyindex) maps each key
// to its revisions, in memory. As a result, puts, deletes, counts and compares never read the disk.
//
//	        Begin .. Put/Delete/Range .. End   (many per batch)
//	applier ------------------------------------------------> Publish
//	            | revlog.Append  (payload)                       |
//	            | keyindex.Put   (revision)                      v
//	            | pending        (event)             *View: log view, index root,
//	                                                  revision, compact revision
//	readers  Store.View() -> Range, Scan, HashKV -> Release
//
// # Guarantees
//
// One applier goroutine calls Begin, the methods of Tx, Publish, Compact, CompactStep, Capture
// and Replace. All other functions may be called from any goroutine. Store.View takes no lock.
//
// A View is immutable: it has all changes up to some batch and none from the next batch. Later compactions
// do not change its results, because it retains the files and index nodes that it needs. Bytes returned
// by a View are valid until the View is released, and bytes that it yields are valid until yield returns.
// The bytes of an Event returned by Publish are on the heap and never change.
//
// Results depend only on the sequence of calls, not on time, the progress of a compaction, or
// reclaimed space: members that applied the same commands return the same results and hashes.
//
// # Out of scope
//
// Leases, permissions, request validation and the order of checks in a transaction belong to package
// state and the layers above it. Durability comes from the raft log and checkpoints: a Position and a
// revlog.Manifest captured between the same two batches are enough to restore the store. See Capture
// and Open.
//
// # Goroutines
//
// The package runs at most one goroutine, "mvcc-hash", which computes the hash of a compaction from a
// view. Close cancels it. The applier does the physical part of compactions by calling CompactStep.
//
// # Bytes on disk
//
// A record's payload in revlog is a marshaled mvccpb.KeyValue, byte for byte the same as in etcd. The payload
// of a delete contains only the key. The cached compaction hashes are stored in a checkpoint section; see
// hashcache.go. The index file is described in docs/reference/format/index.md.
package mvcc
