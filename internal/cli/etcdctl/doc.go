// Package etcdctl is etcdctl. Command names, flags, environment variables, output, error texts and exit
// codes are those of etcdctl 3.7.
//
// Main runs one command line with a Process (streams, environment, clock, interrupts) and returns
// the exit code. Commands return errors, which determine the exit code. No other function ends the
// process.
//
// There is one file for each group of commands, with flags, calls and answers, and one for each
// output format (simple.go, json.go, fields.go, table.go, protobuf.go). printer.go connects answers
// and formats.
//
// The order of the checks decides which of several mistakes is reported: flags, arguments,
// environment, discovery, passwords, output format, TLS files, login, the call, and last whether
// the format supports the answer.
//
// Not here: the protocol, retries and balancing (clientv3), and parsing of flags and shell
// completion (cobra).
//
// Some commands have goroutines: endpoint health has one per endpoint; interactive watch one for
// stdin and one per watch; lock, elect and check perf one for interrupts; a check one per client
// and one for its progress; make-mirror one for its count. Memory is limited to single answers: a
// mirror has one page or one watch response, a check one key per client. Only snapshot save writes
// a file, as FILE.part until it is complete.
package etcdctl
