// Package adopt converts the data directory of a stopped member of etcd 3.5 to 3.7 to one of
// ours. It stays the same member of the same cluster. `etcdutl adopt` does this on demand, the
// server when it is started on such a directory.
//
// # Promises
//
//   - Term, vote and every entry of the raft log are kept, including uncommitted entries.
//   - No byte of the original is changed, and every file stays on its disk. etcd's locks are
//     held meanwhile.
//   - If Run returns an error, the original is unchanged and etcd can continue. If Run is
//     interrupted, by a signal or a power failure, there is either the original or a complete
//     new member. The next Run starts again or completes it.
//   - The guard of package datadir replaces etcd's database before any other file moves.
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
//	adopting/   the new member, until it is complete
//	etcd/       the original of an adopted member
//
// No directory is ever renamed. member/adopting.plan lists the files to move. Once it exists,
// the adoption is decided: the next Run or start completes it.
package adopt
