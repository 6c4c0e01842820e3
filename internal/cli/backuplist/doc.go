// Package backuplist holds what etcdctl and etcdutl have in common about backups, so that both tools print the same
// listing and accept the same spelling of a restore point.
//
// [Write] prints a catalog, and [Flags] turns a command line into a backup.Selector. The package does no I/O of its
// own and starts no goroutines.
package backuplist
