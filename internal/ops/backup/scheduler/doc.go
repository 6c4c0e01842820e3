// Package scheduler writes backups from a running member to a repository of package backup.
//
//	changes.go  every --backup-log-interval: the changes since the last log file
//	bases.go    every --backup-interval: the whole state, verified; then merging and retention
//	status.go   the methods Backup... of keelson.v1.Operations
//
// # The member on duty
//
// One member makes the backups: it is on duty, see Config.OnDuty. When another member takes over, the
// names in the repository show it where to continue. If two members are on duty for a moment, both
// write the same changes, which does no harm.
//
// # Promises
//
//   - Writes never wait for a backup.
//   - Every member keeps compacted changes until they are saved, within the bounds of
//     space.Manager.KeepHistory. Changes beyond the bounds are missing: the repository has a gap there,
//     and a new base follows.
//   - A base is complete only after its verification: the length of the stored object, the HashKV of
//     what was written, and that no majority of the members has other data.
//   - While nothing is written nothing is stored, but the time up to which changes are saved advances.
//
// # Goroutines
//
// Run, and one for each of the two jobs while it runs. They end with Run.
package scheduler
