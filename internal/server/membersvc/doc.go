// Package membersvc changes the cluster's membership and reacts to applied changes.
//
// A change is checked twice. The member that receives the request rejects changes that could cost the cluster
// its quorum (strict.go), and every member rejects impossible changes when it applies the entry
// (membership.Store). A change has no timeout: without a quorum it waits as long as the client does.
//
// A Manager also publishes its member's name and client URLs, and stops the member once it has been removed.
// It has two goroutines: Publish, which returns once it has succeeded, and Run. Both return when Config.Life stops.
package membersvc
