// Package vfs gives access to the file system. No other package may use package os for files.
// Code that stores data takes an FS: the operating system's (OS), or a simulated disk of
// internal/base/vfs/memfs.
//
// Durability is that of POSIX as implemented by ext4 and xfs. Bytes written to a file are
// durable after Sync or SyncData of that file. A created, renamed or removed name is durable
// after SyncDir of its directory. Nothing else is durable. A write of more than one sector (512
// bytes) may be torn: after a crash any of its sectors may be missing.
//
// The package has no goroutine.
package vfs
