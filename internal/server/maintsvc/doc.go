// Package maintsvc serves etcd's Maintenance service: the status of a member, alarms, hashes, defragmentation,
// snapshots for clients and leadership transfers. It checks the caller's permissions and builds the responses;
// other parts of the member do the work. Downgrade is served by package versionsvc.
//
// The package starts no goroutines.
package maintsvc
