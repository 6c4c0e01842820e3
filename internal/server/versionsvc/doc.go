// Package versionsvc decides the version of the cluster and downgrades it.
//
// There are three versions, each of the form major.minor.patch:
//
//	server    the version of the binary that a member runs
//	cluster   the lowest minor version among the servers. The leader sets it through the
//	          raft log. It only rises, except in a downgrade.
//	storage   the version that a member reports for its data. It follows the cluster version.
//
// A downgrade lowers the version by one minor release:
//
//  1. The operator enables it (Manager.Downgrade).
//  2. The leader lowers the cluster version.
//  3. Each member takes a checkpoint and lowers its storage version.
//  4. The operator replaces the binaries one by one.
//  5. The leader ends the downgrade once all members run the target version.
//
// A Manager has three goroutines: Run, RunStorage and RunDowngrade. They check the versions every few seconds
// and whenever a version changes, and return when Config.Life stops.
package versionsvc
