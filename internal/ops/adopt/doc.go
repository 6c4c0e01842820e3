// Package adopt converts the data directory of a stopped member of etcd 3.5 to 3.7 to one of
// ours. It stays the same member of the same cluster. `etcdutl adopt` does this on demand, the
// server when it is started on such a directory.
//
// # Promises
//
//   - Term, vote and every entry of the raft log are kept, including uncommitted entries.
//   - No byte of the original is changed, and every file stays on its disk. etcd's locks are
//     held meanwhile.
//   - If converting fails, the original is unchanged and etcd can continue.
//   - Wherever Run or Undo is interrupted, either etcd is kept from starting, or all its files
//     are in place and there is no plan. The next Run ends with a Keelson member, and the next
//     Undo with etcd's.
//   - The fence of package datadir exists from before the copy until the plan is gone. The guard
//     replaces etcd's database before any other file moves.
//   - Run gives way to an etcd that is waiting for the database's lock, where the system shows it.
//   - Another directory as the target is marked until the member in it is complete.
//   - An etcd that gets past the fence loses no writes. A plan is discarded if etcd's files are
//     in place, and Run stops if they have changed after some were moved.
//   - Memory does not grow with the data, except for the small stores.
//
// # Left to others
//
// The formats are those of packages dbfile, wal and snap. Package transfer converts a database
// to a state.
//
// # Goroutines
//
// None, except those of an open raft log and revision log.
//
// # Bytes on disk
//
// In each of member/, member/snap/ and the raft log's directory, which may be on different
// disks, mount points or links:
//
//	adopting/   Keelson's files, before they are put in place or deleted
//	etcd/       the original of an adopted member
//
// No directory is ever renamed. member/adopting.plan lists the files to move.
package adopt
