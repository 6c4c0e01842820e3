// Package versionsvc decides the version of the cluster and downgrades it.
//
// There are three versions, each of the form major.minor.patch:
//
//	server    of the program that a member runs
//	cluster   the lowest minor version of all servers. The leader decides it through the
//	          raft log. It only rises, except in a downgrade.
//	storage   what a member says of its data. It follows the cluster version.
//
// A downgrade goes one minor version down:
//
//  1. the operator enables it, Manager.Downgrade
//  2. the leader lowers the cluster version
//  3. each member takes a checkpoint and lowers its storage version
//  4. the operator replaces the programs one by one
//  5. the leader ends the downgrade when all members run the target version
//
// Three goroutines belong to a Manager: Run, RunStorage and RunDowngrade. They look at the
// versions every few seconds and when one has changed. They end with Config.Life.
package versionsvc
