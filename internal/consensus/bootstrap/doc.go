// Package bootstrap derives the initial membership from the configuration: the members' IDs, which
// member this process is, and the cluster ID. It is needed only while there is no raft log; once a
// log exists, these settings are ignored. The exception is ForceNewCluster, which works on an
// existing log.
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
// detect it. The IDs, the order of the checks and the error texts therefore match etcd's.
//
// ForceNewCluster is a pure function: from the log of one member it computes what must be
// appended to turn that member into a single-member cluster.
//
// All external dependencies are in Deps. Every wait is bounded by the clock, except for a
// discovery service that is not reachable: it is retried until the context ends, at most 256 s
// apart. No goroutine outlives a call, and nothing is written to disk.
package bootstrap
