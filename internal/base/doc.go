// Package base has the basic types of the store, so that different numbers cannot be mixed up:
// a raft index is not a revision, a member ID is not a lease ID. It imports no other package of
// this module, so every package may import it. It has no goroutine and no files.
//
// # Subsystem
//
// The packages below this directory are the utilities that every subsystem shares: errors, the clock, the
// file system, buffers, and the protobuf wire format. They may import no other subsystem.
package base
