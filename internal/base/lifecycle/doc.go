// Package lifecycle coordinates a member's shutdown: it stops the member's goroutines and releases
// waiting clients. Each member has one Group, which its components share.
//
// A Guard keeps code that only observes the member from crashing it. HoldSignals keeps
// signals from ending the process in the middle of short work.
package lifecycle
