// Package backuptest fills backup repositories with the history of a fake cluster, and compares restored states
// with that history.
package backuptest
