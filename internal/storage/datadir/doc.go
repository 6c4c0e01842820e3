// Package datadir names the directories of a member, and detects whether etcd or Keelson
// has used them.
//
//	<data-dir>/member/snap/       checkpoints
//	<data-dir>/member/snap/db     etcd's database, or a directory that keeps etcd from starting
//	<data-dir>/member/wal/        raft log, unless --wal-dir puts it elsewhere
//	<data-dir>/proxy              a file that keeps etcd from starting during a conversion
//	<data-dir>/member.adopting    a file that marks the unfinished target of a conversion
//	<data-dir>/member.<what>/     a member that is being restored
//	<wal-dir>.<what>/             its raft log, if --wal-dir is set
//	<each of them>/<what>/        the files of another member, on the same disk
//
// The package changes nothing on disk except the guard and the fence, which both keep etcd from
// starting. It starts no goroutines and does not lock the directories.
package datadir
