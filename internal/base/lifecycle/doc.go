// Package lifecycle coordinates a member's shutdown: it stops the member's goroutines and releases
// waiting clients. Each member has one Group, which its components share.
//
// A Guard keeps a panic in code that only observes the member from crashing the process. HoldSignals keeps
// signals from terminating the process in the middle of a short operation.
package lifecycle
