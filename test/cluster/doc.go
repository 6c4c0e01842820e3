// Package cluster tests the guarantees of a cluster from outside. Members are real processes, with
// a network that can be cut and disks that can be frozen. Clients record all their operations, and
// checkers verify the records.
//
// # One history
//
//	boot     3 or 5 new members, with one configuration file each
//	load     clients that each use one member, one that uses any, clients with leases, and
//	         two watches of every member from revision 1 on, which are resumed after errors
//	         and sometimes without a reason
//	nemesis  one kind of fault again and again, by the seed of the history
//	finish   all faults end; the clients end; the leases expire; all watches reach the last
//	         revision; the whole history is read from every member, and parts of it from
//	         random revisions; a compaction; the members are compared
//	check    see below; a history with errors is kept
//
// # What is checked
//
// By package witness, which test/sim shares:
//
//   - checkRegisters: the operations on each key are linearizable. porcupine checks that without the
//     revisions. If it does not finish in time, that is reported.
//   - checkLedger: every operation fits the final history, also with several keys and previous values.
//     Every change belongs to an operation. No answer is older than what was known before the call. A
//     serializable read returns a state that existed, and its revision does not go back between two
//     starts of a member.
//   - checkWatches: events are in order, unique, complete and without gaps. Progress is never ahead of
//     events. Previous values are right.
//   - checkLeases: no lease expires or is refused before its time. finish checks that all leases expire.
//   - checkRetriable: the error of a failed read allows a retry, unless the read was refused.
//   - CheckEnd: at the end HashKV, the members and raft's indexes are equal on all members.
//
// An operation without an answer may still be applied later. Each value is written once, so the
// final history shows whether and when. Witness's TestCheckersFind damages a valid history in every
// way and checks that each damage is found.
//
// # Faults
//
// Network: cuts in one or both directions, flapping, delay and loss. As root on Linux each member
// has a network namespace, and this process forwards the packets. Otherwise there are TCP relays,
// also with KEELSON_CLUSTER_NET=relays. The connections of clients have no faults. TestNetworks
// tests both kinds.
//
// Processes: SIGKILL and SIGSTOP, and an end of all at once. Disks, as root on Linux: each member
// has a loop device with ext4, which is frozen, slowed down by the blkio controller, or filled.
//
// Everything ends with the test, even if it is killed: the kernel kills members when the thread
// ends that started them, namespaces have no names, and a guard process unmounts the disks.
//
// # Migration
//
// TestMigration moves clusters of etcd 3.5, 3.6 and 3.7 to Keelson and back, in place or by replacing
// members, while it restarts and kills members of both kinds and transfers the leadership.
// `make test-all SUITE=migration` builds the three etcd releases and runs it.
//
// # Variables
//
//	KEELSON_CLUSTER_BIN=PATH     the server, which must accept --config-file, such as
//	                             test/compat/etcdref to test etcd in the same way;
//	                             default: Keelson, built from this tree
//	KEELSON_ETCD_BIN=PATH        etcd 3.7 for TestMixed and TestMigration
//	KEELSON_ETCD35_BIN=PATH      etcd 3.5 for TestMigration
//	KEELSON_ETCD36_BIN=PATH      etcd 3.6 for TestMigration
//	KEELSON_CLUSTER_MINUTES=N    long histories, again and again for N minutes
//	KEELSON_CLUSTER_SEED=N       the first seed; each history logs its own. The same seed
//	                             gives the same faults and requests, but another timing
//	KEELSON_CLUSTER_NET=relays   no namespaces
//	KEELSON_CLUSTER_KEEP=DIR     directory for histories with errors
//	KEELSON_CLUSTER_CHECK=DIR    TestSaved checks a kept history again
package cluster
