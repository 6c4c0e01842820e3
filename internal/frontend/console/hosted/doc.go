// Package hosted lets a member host the web console.
//
// It authenticates browsers no weaker than the client port does (host.go). Then it makes their calls
// with the rights of their user, over connections in memory to the member's own gRPC server (calls.go).
// So checks, limits and metrics are those of any client.
//
// A member has no client certificate for the other members. So it asks them on the peer port, and they
// make the call to themselves (relay.go). The peer port is trusted with the name of the user, as it is
// with the user of a forwarded proposal. Every member answers there, also without a console of its own.
//
// Goroutines: those of the connections in memory, which are opened on first use and end with Close.
package hosted
