// Package etcdctl implements the etcdctl command. Its command names, flags, environment variables,
// output, error messages and exit codes match etcdctl 3.7.
//
// [Main] runs one command line in a [Process], which supplies the streams, environment, clock and
// interrupts, and returns the exit code. Commands never exit the process. They return errors, which
// determine the exit code.
//
// Each group of commands has a file with its flags, calls and result types. Each output format also
// has a file (simple.go, json.go, fields.go, table.go, protobuf.go, yaml.go), and printer.go
// connects results to formats.
//
// If a command line has several errors, only the first is reported. The order of the checks is:
// flags, arguments, environment, discovery, passwords, output format, TLS files, authentication,
// the call itself, and finally whether the output format supports the result.
//
// The protocol, retries and load balancing are left to clientv3, and flag parsing and shell
// completion to cobra. The exception is `cluster`, which speaks the HTTP protocol of package control because the
// members that need it accept no gRPC connections. `cluster status` falls back to gRPC for etcd and for proxies.
//
// A few commands start goroutines. `endpoint health` starts one per endpoint, an interactive watch starts
// one for stdin and one per watch, and the load tests start one per client. Other commands use a goroutine
// to wait for interrupts or keys, or to report progress.
//
// Long-running commands use bounded memory: make-mirror holds one page or one watch response at a
// time, and a load test holds one key per client. `snapshot save` writes to FILE.part and renames
// the file once it is complete.
package etcdctl
