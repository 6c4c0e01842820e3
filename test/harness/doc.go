// Package harness builds Keelson's programs and runs them as child processes of a test. The suites in test/
// share it, and keep only what is specific to them, such as fault injection or a browser. The exceptions are
// test/compat and test/etcd35: they do not import this module, so that etcd keeps its own dependencies.
//
// A suite calls [Main] from its TestMain. A test then starts a member like this:
//
//	m := harness.NewMember(t, "m1", "--quota-backend-bytes=1000000")
//	m.Start()
//	harness.Run(t, "etcdctl", "--endpoints", m.ClientURL(), "put", "key", "value")
//	m.Restart()
//
// The package has three layers:
//
//   - [Build] and [Program] compile a program once per test binary. [Command] and [Run] run it.
//   - [Process] is one run of any program, and [Log] is its output.
//   - [Member] is a server with its addresses and data directory, which outlive its processes.
//
// A process is killed at the end of the test that started it, and the end of its log is printed if the test
// failed. On Linux the kernel also kills the process if the test binary crashes or times out.
//
// The programs are built by running the go command, so the test cache does not know that a suite depends on
// their source. To make it known, a suite has a blank import of keelson/internal/app.
package harness
