// Package retention compacts automatically, as the flags --auto-compaction-mode and
// --auto-compaction-retention say.
//
// Every member follows the revision at each tick, so that a new leader knows how old each
// revision is. Only the leader compacts. Run is one goroutine; server starts it, and it
// ends with the member.
package retention
