// Package adopt converts the data directory of a stopped etcd member (3.5 to 3.7) to Keelson's
// format. The member keeps its identity and stays in the same cluster. `etcdutl adopt` converts a
// directory on demand, and the server does so automatically when it is started on one.
//
// # Guarantees
//
//   - Term, vote and every entry of the raft log are kept, including uncommitted entries.
//   - No byte of the original is changed, and every file stays on its disk. etcd's locks are
//     held meanwhile.
//   - If converting fails, the original is unchanged and etcd can continue.
//   - Wherever Run or Undo is interrupted, either etcd is kept from starting, or all its files
//     are in place and there is no plan. A later Run produces a Keelson member, and a later Undo
//     restores the etcd member.
//   - The fence of package datadir exists from before the copy until the plan is gone. The guard
//     replaces etcd's database before any other file moves.
//   - Run yields to an etcd that is waiting for the database lock, if the OS reports such waiters.
//   - A separate target directory is marked as unfinished until the member in it is complete.
//   - An etcd that gets past the fence loses no writes. A plan is discarded if etcd's files are
//     in place, and Run stops if they have changed after some were moved.
//   - Memory does not grow with the data, except for the small stores.
//
// # Related packages
//
// Packages etcddb, wal and checkpoint implement the file formats. Package transfer converts the
// database.
//
// # Goroutines
//
// None, except the ones that an open raft log and revision log start.
//
// # Files
//
// In each of member/, member/snap/ and the raft log's directory, which may be on different
// disks, mount points or links:
//
//	adopting/   Keelson's files, before they are put in place or deleted
//	etcd/       the original of an adopted member
//
// No directory is ever renamed. member/adopting.plan lists the files to move.
package adopt
