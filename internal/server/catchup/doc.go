// Package catchup sends snapshots to members that have fallen behind, and receives them.
//
// A member has fallen behind when it needs entries that the leader's raft log no longer has. It gets a
// snapshot of the whole state instead, followed by the log from that point:
//
//	leader    Send      capture the state and stream it, paced to protect write latency
//	          HoldsLog  keep the entries that follow the snapshot until the member has them
//	follower  Receive   store the snapshot next to the current state and build its index
//	          Take      raft accepted the snapshot: package server switches to it
//	          Ignore    raft ignored the snapshot: delete it
//
// Export streams a snapshot to a client that is making a backup, using the same pacer. See
// docs/internals/flow-catchup.md for the whole flow and package transfer for the formats.
//
// # Bounds
//
// At most sendsAtOnce snapshots are sent at a time, and only one to each member. Only one snapshot is received at a
// time, and at most maxPending snapshots wait for raft's decision. Package transfer bounds the memory. A snapshot's
// files stay on disk while it is being sent.
//
// # Goroutines
//
// Each snapshot that is being sent to a member or deleted has a goroutine, which ends with the
// lifecycle.Group. After the group has stopped, Close deletes the snapshots that were not installed.
package catchup
