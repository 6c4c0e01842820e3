// Package readsvc serves reads of the key space: ranges, read-only transactions and range streams. It also reads the
// large responses of writes after they have been applied.
//
// # The path of a read
//
// Every read takes the same steps, whether or not its caller.Call may block:
//
//	admit (read.go)       wait until the member is current, unless the read is serializable;
//	                      identify the user, check permissions, count the read against the limits
//	Store.ViewFor         take the published view, and check that the permissions still hold
//	respond               a small response is built at once (range.go, txn.go);
//	                      any other is a source, which is read while it is sent (source.go)
//
// A step that has to wait returns caller.ErrWouldBlock if the call must not block. The exception is a small range that
// waits only for a read-index round: it is parked without a goroutine, and resumes at the second step (pending.go).
//
// # Permissions
//
// Data may be newer than the permissions that admit checked, so the check has to be repeated once the data is fixed.
// This package cannot forget that, because Store.ViewFor is its only way to get a view. The response of a write needs
// no second check: its permissions were checked when it was applied, at the revision that it reads.
//
// # Memory and CPU
//
// A response above caller.SmallResponse is built at once only if it is below 128 KiB and the client's memory account is
// not under pressure. A source reserves what it will hold before it locates its records, and waits if it has to.
// Large reads take turns on the CPUs (slots.go), and gets that miss the page cache get a goroutine (coldreads.go).
package readsvc
