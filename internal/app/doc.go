// Package app creates the parts of a member in order, and stops them in reverse.
//
//	recover.go   files -> stores, as they were when the member stopped
//	member.go    stores -> replica, server, services; Start and Stop
//	node.go      services -> listeners
//	process.go   command line -> member -> exit code
//
// # Subsystem
//
// Package app is the top of the server, and may import every subsystem except cli.
package app
