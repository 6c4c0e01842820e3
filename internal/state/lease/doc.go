// Package lease stores the leases of the cluster.
//
// Store is the replicated part: leases, their TTLs and the attached keys. It changes only when a
// log entry is applied, and is identical on all members. Lessor runs on the leader and tracks when each
// lease expires. It reports expired leases and, if lease checkpoints are enabled, remaining TTLs that
// should be replicated. The server proposes both, so a lease is only ever removed by a LeaseRevoke
// entry, never by a local timer.
//
// The package starts no goroutines. A Store is saved as one section of a checkpoint; see AppendTo.
// Attached keys are not saved, because they can be recovered from the latest version of each key.
package lease
