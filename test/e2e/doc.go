// Package e2e runs black-box tests of the real binaries, which are built once per run. Members run on
// free loopback ports with empty data directories. Clients are Debian's etcdctl, clientv3, raw gRPC and plain
// HTTP. Tests also kill and restart members, fill their disks and damage their files.
//
// Every test starts its own members. They are killed when the test ends, and on Linux also when the test
// process exits. Tests look only at a member's API, log, exit code and files.
//
// Variables:
//
//	KEELSON_CRASH_ROUNDS=N      rounds of TestCrash, default 5
//	KEELSON_SEED=N              seed of the random tests; each one logs its own
//	KEELSON_REQUIRE_ETCDCTL=1   fail if Debian's etcdctl is not installed
//	KEELSON_REQUIRE_PROMETHEUS=1   fail if Debian's prometheus is not installed
package e2e
