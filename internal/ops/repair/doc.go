// Package repair replaces a member's data with a snapshot from the leader if the data is damaged or
// has diverged. A member with a damaged raft log also gets a new ID. docs/internals/flow-repair.md
// describes the steps and their conditions, and explains why no acknowledged write is lost.
//
// A Manager runs on the damaged member. Open is called at startup, before raft runs, and Run is called
// on the caller's goroutine once the member is running. On the leader, a Leader serves the Manager's requests
// on the peer port.
//
// # Files
//
//	<data-dir>/member/repair           the repair in progress, as JSON
//	<data-dir>/member.damaged-<time>/  the files that a repair has replaced; never deleted
//
// Package scrub repairs single files, and keeps the list of all repairs.
package repair
