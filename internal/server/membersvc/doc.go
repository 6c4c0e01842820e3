// Package membersvc changes the members of the cluster and follows changes.
//
// A change is checked twice: by the member that is asked, which refuses what could cost the
// cluster its quorum (strict.go), and by every member when the entry is applied, which
// refuses what is impossible (membership.Store). A change has no timeout: without a quorum it
// waits as long as the client does.
//
// A Manager also publishes the name and the client URLs of its member, and ends the member
// when it was removed. Its goroutines are Publish, which ends when that is done, and Run.
// Both end with Config.Life.
package membersvc
