// Package compactor carries out compactions of the key space in small slices.
//
// An accepted compaction hides old revisions immediately. Removing them is left to the apply goroutine, which
// owns the key space. It works in slices of about 0.3 ms between batches and pauses after each, so a write
// rarely has to wait for a slice, and never for long.
package compactor
