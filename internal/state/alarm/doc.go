// Package alarm stores the active alarms, pairs of a member and a kind. They are replicated,
// survive restarts, and stay until they are disarmed. They change only when a log entry is applied.
// The package has no goroutines. The store is one section of a checkpoint, see AppendTo.
package alarm
