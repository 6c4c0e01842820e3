// Package sysmon keeps Go's monitor thread from using CPU time while a member waits for its disk.
//
// The runtime has one thread, called sysmon, that takes the CPU away from goroutines that stay in a system call. While
// any goroutine is running or in a system call, that thread wakes up every 20 to 70 µs. For a member that serves one
// write at a time, these wake-ups are about 40% of all context switches. The package has two remedies, which are
// meant to be used together (docs/internals/adr/0017-fewer-wake-ups.md):
//
//   - Relax lets the kernel wake that thread up to a millisecond late.
//   - BlockingSyscall gives up the CPU before a call that is known to wait, so that nothing depends on that thread's
//     punctuality in the common case.
//
// Neither changes any result, and both exist only on Linux.
package sysmon
