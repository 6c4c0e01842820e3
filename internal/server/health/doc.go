// Package health detects the problems of a member that is still running.
//
// A Monitor keeps one message for each kind of problem. Operators see the problems in metrics, in
// /readyz, in the console and in "etcdctl endpoint status". Other packages report some kinds with
// SetProblem; the monitor itself detects a missing leader, a slow disk and process pauses.
//
// After three election timeouts without a leader, the monitor also ends the streams whose clients
// require a leader.
//
// Package replica decides whether the member can do its job at all. The monitor tells it when the
// disk is full, and passes its verdict on to the probes and listeners (condition.go).
//
// Package server starts Run, RunDisk and RunCondition in one goroutine each. They return when the
// member stops.
package health
