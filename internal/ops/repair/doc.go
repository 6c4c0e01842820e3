// Package repair gives a member the state of its leader if its own is damaged or differs. A member
// with a damaged raft log gets a new ID, too. docs/internals/flow-repair.md has the steps, the conditions and
// the reasons why no acknowledged write is lost.
//
// A Manager is the side of the damaged member. Open is part of a start, before raft runs. Run
// belongs to the running member, on a goroutine of the caller. A Leader answers on the peer port.
//
// # Files
//
//	<data-dir>/member/repair           the repair in progress, as JSON
//	<data-dir>/member.damaged-<time>/  the files that a repair has replaced; never deleted
//
// Package scrub repairs single files, and keeps the list of all repairs.
package repair
