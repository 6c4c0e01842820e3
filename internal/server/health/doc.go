// Package health detects problems of a member that continues to work.
//
// A Monitor keeps one sentence for each kind of problem. Operators see them in metrics,
// in /readyz and in "etcdctl endpoint status". Other packages report some kinds with
// SetProblem; the monitor itself detects a missing leader, a slow disk and pauses of the
// process.
//
// Without a leader for three election timeouts, the monitor also ends the streams whose
// clients asked for one.
//
// Package replica decides whether the member can do its job at all. The monitor tells it when the
// disk is full, and passes its verdict on to the probes and listeners (condition.go).
//
// Run, RunDisk and RunCondition are one goroutine each; server starts them, and they end with the
// member.
package health
