// Package generation settles which generation a cluster belongs to. A generation names one history of the cluster's
// data, so that members and backups of different histories are never mixed up.
//
// The generation is replicated state, which changes when a state.Claim is applied. This package decides when to
// propose a claim: when a cluster is bootstrapped or restored, when it has migrated from etcd, and when its history
// turns out to have forked. A member whose state came from etcd asks the other members first (Manager.Run), and
// shares an ID only with members that have the same keys (compare.go).
package generation
