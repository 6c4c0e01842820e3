// Package compat compares Keelson with etcd itself.
//
// # Job
//
// TestDifferential sends the same random requests to a Keelson member and an etcd 3.7 member. It
// compares answers, headers, error codes and texts, events and hashes.
//
// The cluster tests start one cluster of each kind, whose members have the same names. They do the
// same with both: change the members, stop the leader or a majority, start members with invalid
// settings. They compare the answers and logs of members with the same name, after replacing IDs
// and addresses by names.
//
// Other tests exchange files (raft log, .db snapshot) between the two, and replay the data of a
// real Kubernetes control plane.
//
// docs/reference/compat.md lists the intended differences.
//
// # Why a module of its own
//
// This module imports etcd's server for the comparison. The product must never depend on it.
//
// # Processes
//
// Both servers run as child processes of the test. etcd runs in a second process of the test binary
// (package embed), so that a crash of etcd does not end the test. Keelson's real binary is built
// once. A third process of the test binary, the keeper, starts it. Each child ends when its
// standard input is closed, so no process is left even if the test is killed.
//
// # Settings
//
//	KEELSON_COMPAT_MINUTES=30    how long TestDifferential runs (default: 120 short sequences)
//	KEELSON_COMPAT_SEED=1        first seed (default: 1, so that CI is repeatable; "random" for another one each time)
//	KEELSON_COMPAT_REPLAY=...    run only these operations, as printed with a difference
//	KEELSON_COMPAT_BIN=path      use this Keelson binary instead of building one ("etcd": compare etcd with itself)
package compat
