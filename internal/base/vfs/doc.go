// Package vfs abstracts the file system. No other package may use package os to access files.
// Code that stores data takes an FS, which is either the operating system's (OS) or a simulated disk
// from internal/base/vfs/memfs.
//
// The durability model is POSIX as implemented by ext4 and XFS. Bytes written to a file are
// durable after Sync or SyncData on that file. A created, renamed or removed name is durable
// after SyncDir on its directory. Nothing else is durable. A write of more than one sector (512
// bytes) may be torn: after a crash, any of its sectors may be missing.
//
// The package starts no goroutines.
package vfs
