// Package memlimit finds out how much memory the process may use, and makes the garbage collector stay below that
// limit. Package memory shares a part of it among clients. ReleaseWhenQuiet returns memory that a load has left behind.
//
// The limit applies to anonymous memory. Mapped files and the page cache do not count, because the kernel reclaims
// them when it needs to.
package memlimit
