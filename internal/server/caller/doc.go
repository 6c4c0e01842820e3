// Package caller identifies the user who makes a request, and defines where the response goes.
//
// With authentication enabled, the user depends on what the request carries:
//
//	a token      the user who logged in to get it; any request with an unknown
//	             token is rejected
//	no token     the common name of the client's certificate, with --client-cert-auth
//	neither      no user, and no permissions
//
// With authentication disabled, every caller may do everything. auth.Caller decides what a user may do.
package caller
