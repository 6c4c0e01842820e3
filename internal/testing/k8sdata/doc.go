// Package k8sdata provides the data of a real Kubernetes control plane to tests.
//
// A throwaway kube-apiserver 1.36 wrote to a single etcd 3.7.1 member for a few minutes: pods, config
// maps, secrets, leases, events and custom resources, with several compactions. The secrets are
// generated test values, and the data contains no private keys or tokens.
//
// etcd reported cluster ID 2415596799041264236, member ID 12328053997652247864, term 2, revision
// 31662, compact revision 31618, 5907 keys and HashKV 2442921583.
//
// To keep raft.tar.gz small, its WAL was trimmed to look as if etcd had started a new segment at entry
// 29004 and purged the previous one. Every record from that entry on is exactly as etcd wrote it. Only
// the three records that begin a segment were generated: a checksum, the original metadata, and the
// last hard state before the cut. The initial checksum was found by running CRC-32C backward over the
// other two, so that etcd's own checksums remain valid. Snapshot files from before the cut were removed.
package k8sdata
