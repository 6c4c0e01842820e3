// Package scheduler writes backups from a running member to a repository of package backup.
//
//	changes.go  every --backup-log-interval: the changes since the last log file
//	bases.go    every --backup-interval: the whole state, verified; then merging and retention
//	status.go   the Backup* methods of keelson.v1.Operations
//
// # The member on duty
//
// One member at a time takes the backups, and is said to be on duty (see Config.OnDuty). When another
// member takes over, the object names in the repository tell it where to continue. If two members are
// briefly on duty together, both write the same changes, which is harmless.
//
// # Guarantees
//
//   - Writes never wait for a backup.
//   - Every member keeps compacted changes until they are saved, within the bounds of
//     space.Manager.KeepHistory. Changes beyond the bounds are missing: the repository has a gap there,
//     and a new base follows.
//   - A base is complete only after three checks: the stored object has the right length, the written
//     data has the right HashKV, and no majority of the members has different data.
//   - An idle cluster stores nothing, but the time up to which changes are saved still advances.
//
// # Goroutines
//
// Run starts one goroutine for each of the two jobs while that job is active, and waits for them.
package scheduler
