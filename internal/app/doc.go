// Package app creates the parts of a member in order, and stops them in reverse.
//
//	recover.go   files -> stores, as they were when the member stopped
//	member.go    stores -> replica, server, services; Start and Stop
//	node.go      services -> listeners
//	clients.go   the client URLs, before and after the member is ready
//	process.go   command line -> member -> exit code
//
// A member describes itself for a survey in report.go, with problems.go and resources.go.
//
// Under --peers, package autopilot decides when the member runs:
//
//	autopilot.go   flags -> pilot
//	machine.go     the listeners of the process, with and without a member
//	piloted.go     the running member as the pilot sees it
//
// # Subsystem
//
// Package app is the top of the server, and may import every subsystem except cli.
package app
