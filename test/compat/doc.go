// Package compat compares Keelson with etcd itself.
//
// # Overview
//
// TestDifferential sends the same random requests to a Keelson member and an etcd 3.7 member. It
// compares responses, headers, error codes and texts, events and hashes.
//
// The cluster tests start one cluster of each kind, with the same member names, and treat both alike:
// they change the membership, stop the leader or a majority, and start members with invalid settings.
// They then compare the responses and logs of members with the same name, after replacing IDs and
// addresses with names.
//
// Other tests exchange files (raft log, .db snapshot) between the two, and replay the data of a
// real Kubernetes control plane.
//
// docs/reference/compat.md lists the intended differences.
//
// # Why a separate module
//
// This module imports etcd's server for the comparison. The product must never depend on it.
//
// # Processes
//
// Both servers run as child processes of the test. etcd runs in a second process of the test binary
// (package embed), so that a crash of etcd does not end the test. Keelson's real binary is built
// once, and is started by a third process of the test binary, the keeper. Each child exits when its
// standard input is closed, so no process is left behind even if the test is killed.
//
// # Settings
//
//	KEELSON_COMPAT_MINUTES=30    how long TestDifferential runs (default: 120 short sequences)
//	KEELSON_COMPAT_SEED=1        first seed (default: 1, so that CI is repeatable; "random" for another one each time)
//	KEELSON_COMPAT_REPLAY=...    run only these operations, as printed with a difference
//	KEELSON_COMPAT_BIN=path      use this Keelson binary instead of building one ("etcd": compare etcd with itself)
package compat
