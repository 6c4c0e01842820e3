// Package limits enforces the rules of --limits-file. It works out which keys and bytes a request touches, and
// charges them to the rules that package admission keeps.
//
// Limits are checked before a request is proposed and never when it is applied, because all members must apply it
// the same way. A request counts only if its user has permission; otherwise any client could use up the limit of
// a prefix.
//
// The package starts no goroutines.
package limits
