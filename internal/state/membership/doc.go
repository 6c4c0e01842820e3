// Package membership stores the membership of the cluster: members and learners, the IDs of removed
// members, the cluster version and a downgrade in progress. It changes only when a log entry is
// applied. Configuration changes are validated then, only against this state, so all members decide
// alike. IDs, the JSON context of configuration changes and the rules are those of etcd.
//
// The package has no goroutines. The store is one section of a checkpoint, see AppendTo.
package membership
