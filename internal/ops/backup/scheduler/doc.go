// Package scheduler writes backups from a running member to a repository of package backup.
//
//	manager.go    the loop that owns the chain, and the flush at shutdown
//	takeover.go   the proof that the repository ends in this member's history
//	receipt.go    the member's durable record that its generation is in the repository
//	log.go        every --backup-log-interval: the changes since the last log file
//	bases.go      every --backup-interval: the whole state, verified; then merging and retention
//	heartbeat.go  the object that shows that the cluster is running
//	recheck.go    reading the stored files again, and looking for later generations
//	status.go     the Backup* methods of keelson.v1.Operations, with objects.go
//	problem.go    what a survey says about the backups, without reading the repository
//
// # The member on duty
//
// One member at a time takes the backups, and is said to be on duty (see Config.OnDuty). It continues the last chain
// only if it can prove that the chain ends in its own history. If two members are briefly on duty together, the
// chain gets a short branch, which is harmless. See ADR 10.
//
// # Guarantees
//
//   - Writes never wait for a backup.
//   - Every member keeps compacted changes until they are saved, within the bounds of
//     space.Manager.KeepHistory. Changes beyond the bounds are missing: the repository has a gap there,
//     and a new base follows.
//   - A state is dated after it was captured, so it never contains a write that was sent after its time.
//   - A member whose data is known to differ from the majority's saves none of it.
//   - The member on duty rewrites the heartbeat at least once a minute if the store accepts it, whatever else fails
//     or hangs. Until the member has taken over, only the heartbeat's count changes.
//   - A member that has seen its generation in the repository never adds it again, unless the operator
//     accepts the loss.
//   - All pauses are measured on the monotonic clock.
//
// # Goroutines
//
// Run has one goroutine each for the chain, the heartbeat, dating revisions and rechecking. The chain's goroutine
// starts at most one more at a time, for a base or a cleanup. Run waits for all of them.
package scheduler
