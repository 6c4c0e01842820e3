// Package catchup sends a member's state to members that are behind, and receives one.
//
// A member is behind when it needs entries that the raft log of the leader no longer has.
// It gets the whole state instead, and the log from there on:
//
//	leader    Send      capture the state, stream it at a pace that spares the writes
//	          HoldsLog  keep the entries that follow it, until the member has them
//	follower  Receive   store the state next to the one in use, build its index
//	          Take      raft accepted it: package server switches to it
//	          Ignore    raft did not: delete it
//
// Export streams the same state to a client that makes a backup, at the same pace.
// docs/internals/flow-catchup.md has the whole way, package transfer the formats.
//
// # Bounds
//
// States being sent to members: sendsAtOnce, one to each. States being received: one.
// States that wait for raft's decision: maxPending. Memory is that of package transfer. The
// files of a state stay on disk while it is sent.
//
// # Goroutines
//
// One for each state that is sent to a member, and one for each that is deleted. They end
// with the lifecycle.Group. After it has stopped, Close deletes what was not installed.
package catchup
