// Package etcdutl implements the etcdutl command, which works without a server on the files of a
// stopped member, on snapshots and on backups.
//
//	snapshot restore   creates a member of a new cluster from a Keelson or etcd snapshot
//	snapshot status    prints the hash, revision and size of a snapshot, and verifies its digest
//	hashkv             computes HashKV for a snapshot or a data directory
//	defrag             frees the space of dead records
//	migrate            checks whether a data directory is compatible with a version
//	adopt              converts an etcd data directory to Keelson's format
//	backup             lists, verifies, restores and exports automatic backups, and creates their keys
//	verify             checks every byte of a data directory or snapshot
//	du                 shows which keys use the most space
//	dump               prints each record as text
//	recover            rebuilds a cluster that has lost its quorum from the survivors
//	encryption         generates a key, or shows what is encrypted with which key
//	certs              issues certificates
//
// The first five commands match etcd's etcdutl in their flags, output, log lines and exit codes.
// The others exist only in Keelson.
//
// All commands detect an encrypted data directory, and take its key from --encryption-key or
// KEELSON_ENCRYPTION_KEY. If a key is given, restore and adopt create encrypted members.
//
// # Guarantees
//
//   - Only restore, adopt, defrag and recover write to a data directory, and only to the one that
//     they are given. Input files are never modified.
//   - No plaintext is written to an encrypted directory.
//   - A new member gets its final name through a single rename, once all of its files are durable.
//     A failed run removes its files. The files of a killed run are never mistaken for a member,
//     and the next run removes them.
//   - Values are streamed rather than held in memory. restore and adopt hold only the small stores,
//     status and hashkv need about 40 bytes per key, and defrag loads the key index only to finish
//     an interrupted compaction.
//
// # Related packages
//
// The file formats and their checks are in etcddb, wal, checkpoint and revlog. Conversions are in
// transfer and adopt, and keys in keyring. Package bootstrap determines the members of a new
// cluster, restore builds their files, and lostquorum works out what a recovery would lose.
//
// # Files
//
//	<data-dir>/member.restoring/   a member that is being restored
//	<wal-dir>.restoring/           its raft log, if --wal-dir is set
//	<data-dir>/member.recovering/  a member that `recover apply` is building (also in <wal-dir>)
//	<data-dir>/member.before-*/    the member as it was before a recovery (also in <wal-dir>)
//	<data-dir>/recover.tmp/        a converted copy of an etcd member, while recover reads it
//	<data-dir>/RECOVERED           the recovery plan that was applied
package etcdutl
