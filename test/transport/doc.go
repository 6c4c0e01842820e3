// Package grpcserver tests gRPC server engines from outside, with ordinary clients and with
// attackers. The engines are Keelson's (internal/frontend/grpcserver), and grpc-go's server as the baseline.
//
// # Job
//
//   - TestH2spec runs h2spec, the conformance suite of HTTP/2. Keelson's engine must pass all cases.
//   - TestInterop runs gRPC's interop client with the interop service.
//   - TestWire sends requests that no client library sends, frame by frame, and compares the status, texts and resets.
//   - TestIntegrity sends random bytes through many calls at the same time. The same bytes must come back.
//   - TestMetadata and TestTell check what handlers can read about a call.
//   - TestBackPressure reads answers late. TestBusyClient makes many calls.
//   - TestShutdown, TestKeepAlive and TestClientGoesAway end connections, from either side.
//   - TestHTTP fetches the pages that share the port with gRPC, with net/http.
//   - TestAttacks runs attacks. Other clients must be served meanwhile, memory must stay below the limit of the attack, and no calls and goroutines may be left. It
//     also prints the CPU time, but does not check it.
//   - TestCrowd and BenchmarkCrowd send expensive requests to a member, and measure an ordinary client meanwhile. The benchmark has many more kinds of requests, and
//     can compare with etcd.
//
// docs/develop/transport-conformance.md has the results.
//
// # Why a module of its own
//
// h2spec and the interop client have dependencies that the product must never have.
//
// # Processes
//
// An engine runs in a second process of the test binary, so that its CPU time and memory can be
// measured, and a crash does not end the test. The test sends commands to its standard input. The
// process ends when that is closed. h2spec also runs in a separate process, because it prints,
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
