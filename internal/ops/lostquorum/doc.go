// Package lostquorum plans a new cluster from the members that survive when a cluster loses its
// majority. It is the logic of `etcdutl recover`.
//
//	Read   data directory -> Survivor: its Report, and its state after the whole raft log
//	Make   the reports of all survivors -> Plan: which survivor becomes the new cluster, what may be
//	       lost, which members are added again
//
// # What may be lost
//
// An acknowledged write is stored on a quorum of q of the N voters. If N-q+1 voters survive, every quorum
// includes a survivor. Take the survivor that raft would elect: its last entry has the highest term, and
// among equal terms the highest index. That survivor has every acknowledged entry, so no acknowledged write
// is lost if its whole log is kept. With fewer survivors, only the writes up to the highest commit index
// known to any survivor are certain to be there.
//
// A member with a damaged raft log does not count, because it may have lost entries that it acknowledged.
// Each configuration of the cluster has its own quorums, so membership changes are taken into account.
//
// # Guarantees
//
//   - Read changes no file. Anything that it writes is kept in memory.
//   - Make is a pure function. It returns a *NotNeededError if the survivors are a majority.
//
// Package etcdutl writes the new member, and checks whether other members are running. No goroutine outlives a
// call.
package lostquorum
