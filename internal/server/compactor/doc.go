// Package compactor carries out compactions of the key space in small slices.
//
// An accepted compaction hides old revisions at once. Removing them is work for the
// apply goroutine, which owns the key space; it does a slice of some 0.3 ms between two
// batches, with a pause after each. So a write rarely meets a slice, and never waits
// long for one.
package compactor
