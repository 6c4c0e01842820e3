// Package bootstrap determines the first members from the configuration: their IDs, which of
// them this process is, and the cluster's ID. It is used only if there is no raft log yet. With
// one, these parts of the configuration are ignored; only ForceNewCluster is for a member with
// a log.
//
// Decide has four cases:
//
//	--initial-cluster, state new       the members are listed
//	--discovery-srv, state new         the members are in DNS
//	--discovery-endpoints, state new   the members register at another cluster
//	state existing                     the other members are asked
//
// All members of a new cluster must compute the same Plan independently, because each one
// writes the first log entries from it. A difference would be permanent, and nothing would
// detect it. So IDs, the order of the checks and error texts are those of etcd.
//
// ForceNewCluster is a pure function: from the log of one member it computes what must be
// appended to make it a cluster of one.
//
// All external dependencies are in Deps. Every wait is bounded by the clock, except for a
// discovery service that is not reachable: it is retried until the context ends, at most 256 s
// apart. No goroutine outlives a call, and nothing is written to disk.
package bootstrap
