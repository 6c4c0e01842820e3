// Package hosted lets a member host the web console.
//
// The package authenticates browsers at least as strictly as the client port does (host.go). It then
// makes their calls with the permissions of the signed-in user, over in-memory connections to the
// member's own gRPC server (calls.go), so the usual checks, limits and metrics apply.
//
// A member has no client certificate for the other members. It therefore sends a call that is meant for
// another member to that member's peer port, and the receiver makes the call locally (relay.go). The user
// name in such a request is trusted, just like the user of a forwarded proposal. Every member serves these
// requests, even if it does not host a console itself.
//
// The only goroutines belong to the in-memory connections, which are opened on first use and end with
// Close.
package hosted
