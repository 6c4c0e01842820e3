// Package transport runs black-box tests of gRPC server engines, with ordinary clients and with attackers.
// It tests Keelson's engine (internal/frontend/grpcserver), and uses grpc-go's server as the baseline.
//
// # Overview
//
//   - TestH2spec runs h2spec, the conformance suite of HTTP/2. Keelson's engine must pass all cases.
//   - TestInterop runs gRPC's interop client with the interop service.
//   - TestWire sends, frame by frame, requests that no client library would send, and compares the
//     statuses, messages and resets.
//   - TestIntegrity sends random bytes through many concurrent calls, and expects the same bytes back.
//   - TestMetadata and TestTell check what handlers can learn about a call.
//   - TestBackPressure reads responses late. TestBusyClient makes many calls.
//   - TestShutdown, TestKeepAlive and TestClientGoesAway close connections from either side.
//   - TestHTTP uses net/http to fetch the pages that share the port with gRPC.
//   - TestAttacks runs attacks. Other clients must still be served, memory must stay below each
//     attack's limit, and no calls or goroutines may leak. CPU time is printed but not checked.
//   - TestCrowd and BenchmarkCrowd are the noisy-neighbor test and benchmark. They send expensive
//     requests to a member while measuring an ordinary client. The benchmark has many more kinds of
//     requests, and can compare with etcd.
//   - TestMemoryLimit runs random combinations of those requests, and then heavy but honest clients,
//     against members with a small --memory-limit. docs/develop/bench.md describes its full form.
//
// docs/develop/transport-conformance.md has the results.
//
// # Why a separate module
//
// h2spec and the interop client have dependencies that the product must never have.
//
// # Processes
//
// An engine runs in a second process of the test binary, so that its CPU time and memory can be
// measured, and a crash does not end the test. The test sends commands to its standard input. The
// process exits when that is closed. h2spec also runs in a separate process, because it prints,
// keeps its state in package variables, and may exit. Members are built from cmd/etcd.
//
// The tests need Linux: memory and CPU time are read from /proc.
//
// # Settings
//
//	KEELSON_TRANSPORT_ENGINES=grpc-go,keelson    the engines to test; the first is the baseline
//	KEELSON_TRANSPORT_ATTACK=rapid               only attacks whose name contains this
//	KEELSON_ETCD_BIN=bin/etcdref                 an etcd 3.7, for BenchmarkCrowd
//	KEELSON_TRANSPORT_SHOW=1                     print the standard error of the servers
package transport
