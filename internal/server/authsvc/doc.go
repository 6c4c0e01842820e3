// Package authsvc carries out the calls of the service Auth: it changes users, roles and
// permissions, and logs users in.
//
// Every request goes through the log, also those that only read. Passwords do not: the
// member that got the request hashes or checks them. Hashing takes tens of milliseconds of
// processor time, so at most one password for two processors is hashed at a time.
//
// A login goes through the log as well, so that all members know its token.
package authsvc
