// Package restore builds the files of a member of a new cluster from existing data: a snapshot, a backup, or the
// state of a survivor. etcdutl uses it for its restore and recover commands, and so does a server that restores
// itself.
//
// The result is a revision log and a checkpoint with the data, and a raft log whose first entries add the new
// members. The old members are dropped; leases, users and alarms are kept.
//
// The caller chooses the directories, renames them once they are complete, and removes them after an error.
// Records are streamed, so only the small stores are held in memory, plus a few bytes per key while the history
// of a backup is dropped.
//
// # Files
//
//	restore.go    Target, and the conversion that all sources share
//	raftlog.go    the first entries of the raft log
//	backup.go     restoring from a backup repository
//	snapshot.go   receiving and restoring an uploaded snapshot
package restore
