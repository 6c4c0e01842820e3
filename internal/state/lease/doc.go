// Package lease stores the leases of the cluster.
//
// Store is the replicated part: leases, their TTLs and the attached keys. It changes only when a
// log entry is applied, and is equal on all members. Lessor is the leader's part: when each lease
// expires. It reports expired leases and, if lease checkpoints are enabled, remaining TTLs that
// should be replicated. The server proposes both, so a lease ends only by a LeaseRevoke entry,
// never by a local timer.
//
// The package has no goroutines. A Store is one section of a checkpoint, see AppendTo. Attached
// keys are not stored: they are found from the latest version of each key.
package lease
