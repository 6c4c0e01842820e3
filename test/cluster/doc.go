// Package cluster is a black-box test of a cluster's guarantees. Members are real processes, with
// a network that can be partitioned and disks that can be frozen. Clients record all their operations,
// and checkers verify the records.
//
// # One history
//
//	boot     start 3 or 5 new members, each with its own configuration file
//	load     run clients pinned to one member, one client that uses any member, clients with
//	         leases, and two watches per member that start at revision 1 and are resumed
//	         after errors and at random
//	nemesis  inject one kind of fault repeatedly, as the history's seed dictates
//	finish   end all faults, stop the clients, let the leases expire, and wait for all watches
//	         to reach the last revision; read the whole history from every member, and parts
//	         of it from random revisions; compact; compare the members
//	check    run the checks below, and keep the history if any fails
//
// # What is checked
//
// The checks are in package consistency, which test/sim also uses:
//
//   - checkRegisters: the operations on each key are linearizable. porcupine checks this without
//     looking at revisions, and a check that does not finish in time is reported.
//   - checkLedger: every operation is consistent with the final history, including multi-key operations
//     and previous values. Every change belongs to an operation. No response is older than what was
//     known before the call. A serializable read returns a state that once existed, and its revision
//     never decreases unless the member restarts.
//   - checkWatches: events are ordered, unique and complete. Progress notifications never run ahead
//     of events. Previous values are correct.
//   - checkLeases: no lease expires or is rejected early. finish checks that all leases do expire.
//   - checkRetriable: a failed read returns a retriable error, unless the read was rejected.
//   - CheckEnd: in the end, all members agree on HashKV, the member list and the raft indexes.
//
// An operation that got no response may still be applied later. Each value is written only once, so the
// final history shows whether and when that happened. TestCheckersFind in package consistency corrupts a
// valid history in many ways and checks that each corruption is detected.
//
// # Faults
//
// Network: cuts in one or both directions, flapping, delay and loss. As root on Linux each member
// has a network namespace, and this process forwards the packets. Otherwise there are TCP relays,
// which KEELSON_CLUSTER_NET=relays also selects. Client connections are never disturbed. TestNetworks
// tests both kinds of network.
//
// Processes: SIGKILL, SIGSTOP, and stopping all members at once. Disks (as root on Linux): each member
// has an ext4 loop device, which can be frozen, throttled by the blkio controller, or filled.
//
// Nothing outlives the test, even if the test is killed: the kernel kills the members when the thread
// that started them exits, the namespaces are anonymous, and a guard process unmounts the disks.
//
// # Migration
//
// TestMigration moves clusters of etcd 3.5, 3.6 and 3.7 to Keelson and back, in place or by replacing
// members, while it restarts and kills members of both kinds and transfers the leadership.
// `make test-all SUITE=migration` builds the three etcd releases and runs it.
//
// # Autopilot
//
// TestAutopilot runs members with --peers through lost disks, partitions, new addresses, restores and
// migrations. Its scenarios are scripts rather than random histories. They use loopback ports, except for
// those that need namespaces, which are skipped without root. The flag -autopilot.long adds the slower
// scenarios and the tests with kube-apiserver. `make -C test autopilot-long` also runs BenchmarkAutopilotRejoin.
//
// # Incidents
//
// TestIncidents causes one incident per cluster, checks that `etcdctl cluster status`, the console and /readyz?verbose
// name its cause, and follows their advice literally. The flag -autopilot.long adds a case that ends in a removal.
//
// # Variables
//
//	KEELSON_CLUSTER_BIN=PATH     the server, which must accept --config-file, such as
//	                             test/compat/etcdref to test etcd in the same way;
//	                             default: Keelson, built from this tree
//	KEELSON_ETCD_BIN=PATH        etcd 3.7 for TestMixed, TestMigration and TestAutopilot
//	KEELSON_ETCD35_BIN=PATH      etcd 3.5 for TestMigration
//	KEELSON_ETCD36_BIN=PATH      etcd 3.6 for TestMigration
//	KEELSON_CLUSTER_MINUTES=N    repeat long histories for N minutes
//	KEELSON_CLUSTER_SEED=N       the first seed; each history logs its own. The same seed
//	                             gives the same faults and requests, but different timing
//	KEELSON_CLUSTER_NET=relays   no namespaces
//	KEELSON_CLUSTER_KEEP=DIR     directory for histories with errors
//	KEELSON_CLUSTER_CHECK=DIR    TestSaved checks a kept history again
package cluster
