// Package base defines the store's basic types, so that different kinds of numbers cannot be confused:
// a raft index is not a revision, and a member ID is not a lease ID. It imports no other package in
// this module, so every package may import it. It starts no goroutines and uses no files.
//
// # Subsystem
//
// The packages below this directory are the utilities that every subsystem shares: errors, the clock, the
// file system, buffers, and the protobuf wire format. They may import no other subsystem.
package base
