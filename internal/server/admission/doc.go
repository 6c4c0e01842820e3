// Package admission decides which request runs next when there is a backlog, and which requests
// exceed a limit set by the operator. See docs/internals/fairness.md for the design.
//
//	queue.go       the order of waiting requests
//	gate.go        what runs at once, and what waits
//	window.go      how many writes may be in flight
//	controller.go  the gates of a member, behind one lock
//	clients.go     clients, connections and their counters
//	limits.go      the rules of --limits-file; limitsfile.go parses them
//	overload.go    whether there is an overload, and which client causes it
//	report.go      the response of Operations.Admission, and metrics
//
// A request is either started or rejected, never both. The writes of a connection start in arrival order. When
// there is no backlog, a request on a known connection allocates nothing.
//
// The package has no goroutine, clock or file. Callers pass the time and call Controller.Tick.
package admission
