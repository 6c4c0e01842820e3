// Package etcdutl is etcdutl. It works on the files of a stopped member, on copies and on snapshots,
// without a server.
//
//	snapshot restore   snapshot of either kind -> a member of a new cluster
//	adopt              data directory of etcd  -> the same member of Keelson
//	snapshot status    hash, revision and size of a snapshot or of etcd's database; checks its digest
//	hashkv             HashKV of one, or of a data directory
//	defrag             frees the space of dead records
//	migrate            checks whether a data directory fits a version
//	verify             checks each byte of a data directory or snapshot
//	dump               prints each record as text
//	recover            survivors of a lost cluster -> a member of a new one
//	encryption         makes a key; prints what is encrypted, and under which key
//	certs              issues certificates for tests
//
// Commands, flags, outputs, log lines and exit codes are those of etcdutl. adopt, backup, certs,
// encryption, recover, verify and dump are additional.
//
// All commands find out by themselves that a data directory is encrypted, and use the key of
// --encryption-key or KEELSON_ENCRYPTION_KEY. With such a key, restore and adopt make encrypted
// members.
//
// # Guarantees
//
//   - Only restore, adopt, defrag, recover and certs write, and only to the given directory. Files that are
//     read never change.
//   - No plaintext is written into an encrypted directory.
//   - A new member gets its final name by one rename, when all of it is durable. A failed run
//     removes its files. Files of a killed run are not accepted as a member, and the next run
//     removes them.
//   - Memory does not grow with the data: restore and adopt keep the small stores, status and
//     hashkv some 40 bytes per key, defrag nothing unless a compaction is incomplete.
//
// # Not here
//
// File formats and their checks (dbfile, wal, snap, revlog), conversions (transfer, adopt), keys
// (keyring), the members of a new cluster (bootstrap), and what a recovery loses (recovery).
//
// # Files
//
//	<data-dir>/member.restoring/   a member being restored
//	<wal-dir>.restoring/           the same for a separate raft log
//	<data-dir>/member.recovering/  a member that `recover apply` builds, <wal-dir>.recovering/ too
//	<data-dir>/member.before-*/    the member before a recovery, <wal-dir>.before-*/ too
//	<data-dir>/recover.tmp/        copy of etcd's member while it is read
//	<data-dir>/RECOVERED           the plan that was applied
package etcdutl
