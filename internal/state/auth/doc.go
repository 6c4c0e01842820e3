// Package auth stores users, roles and permissions, and whether authentication is enabled. The store
// changes only when a log entry is applied, and its decisions depend on nothing but its own state, so
// all members reach the same decision. Names, rules, the order of checks and the storage format match
// etcd's.
//
// # Reading without a lock
//
// Each change publishes an immutable View, and each request uses a single View. The View holds the
// union of each user's permissions as sorted, disjoint intervals, so a permission check is one map
// lookup and one binary search.
//
//	granted   [a ...... d)      [g .. k)
//	               [c ... g)                [p]
//	kept      [a ............... k)         [p p+0x00)
//
// # Tokens
//
// After logging in, a client identifies itself with a token. Tokens live in each member's memory, not
// in the replicated state. --auth-token selects the kind. Simple tokens are random, so each member
// stores them when it applies the login. JWTs are signed and need not be stored.
//
// The package starts no goroutines. The store is saved as one section of a checkpoint; see AppendTo.
// Package caller determines which user made a request, and package state decides which permissions
// the request needs.
package auth
