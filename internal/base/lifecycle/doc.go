// Package lifecycle ends what a member has started: its goroutines and the waits of
// its clients. One Group belongs to a member; its parts share it.
//
// A Guard keeps code that only observes the member from crashing it. HoldSignals keeps
// signals from ending the process in the middle of short work.
package lifecycle
