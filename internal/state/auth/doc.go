// Package auth stores users, roles and permissions, and whether authentication is on. It changes
// only when a log entry is applied and decides only by its own state, so all members decide alike.
// Names, rules, the order of the checks and the stored form are those of etcd.
//
// # Reading without a lock
//
// Each change publishes an immutable View. It has the union of each user's permissions as sorted,
// disjoint intervals: a check is a look-up and a binary search. A request uses one View.
//
//	granted   [a ...... d)      [g .. k)
//	               [c ... g)                [p]
//	kept      [a ............... k)         [p p+0x00)
//
// # Tokens
//
// After a login a client identifies itself by a token. Tokens are in the memory of each member, not
// in the replicated state. --auth-token chooses the kind. Simple tokens are random: each member
// stores them when it applies the login. JWTs are signed and need no memory.
//
// The package has no goroutines. The store is one section of a checkpoint, see AppendTo. Not here:
// which user makes a request (package caller), and which permissions a request needs (package
// state).
package auth
