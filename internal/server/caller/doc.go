// Package caller finds out who makes a request, and says where its answer goes.
//
// With authentication on, the user is:
//
//	a token      the user that logged in for it; an unknown one is refused, whatever
//	             is asked for
//	no token     the common name of the client's certificate, with --client-cert-auth
//	neither      no user, without any rights
//
// While authentication is off, every caller may do everything. What a user may do is
// said by auth.Caller.
package caller
