// Package authsvc implements the Auth service: it changes users, roles and permissions, and logs users in.
//
// Every request goes through the raft log, even those that only read. Passwords never do: the member that
// received the request hashes or checks them. Hashing takes tens of milliseconds of CPU time, so at most one
// password per two CPUs is hashed at a time, and clients take turns (see hashQueue).
//
// Logins go through the log too, so that all members know the token.
package authsvc
