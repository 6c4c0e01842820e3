// Package membership stores the membership of the cluster: members and learners, the IDs of removed
// members, the cluster version and a downgrade in progress. It changes only when a log entry is
// applied. Configuration changes are validated at that point, against this state alone, so all members
// reach the same decision. IDs, the JSON context of configuration changes and the rules match etcd's.
//
// The package starts no goroutines. The store is saved as one section of a checkpoint; see AppendTo.
package membership
