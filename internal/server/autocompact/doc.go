// Package autocompact compacts history automatically, as configured by --auto-compaction-mode and
// --auto-compaction-retention.
//
// Every member samples the revision at each tick, so that a new leader knows how old each revision is, but
// only the leader compacts. Package server starts Run on a goroutine, which ends with the member.
package autocompact
