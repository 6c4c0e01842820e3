// Package alarm stores the active alarms, each of which is a member ID and a kind. Alarms are
// replicated, survive restarts, and stay active until they are disarmed. They change only when a log
// entry is applied.
//
// The package starts no goroutines. The store is saved as sections of a checkpoint; see AppendTo and
// AppendMarks.
package alarm
