// Package leasesvc serves the leases of a member: the calls of etcd's Lease service, their expiry, and
// the optional checkpoints of their remaining TTLs.
//
// Which leases exist is replicated (lease.Store), but only the leader knows when they expire
// (lease.Lessor). So any member grants, revokes and lists leases, while renewals and requests for a
// remaining TTL go to the leader over its peer URLs.
//
// # The guarantee
//
// A grant or renewal that returns a TTL keeps the lease for that long from the time of the request,
// unless a client revokes it. These rules ensure that:
//
//   - The leader only renews with a recent proof of its leadership, and the next leader extends
//     every lease by more than the age of that proof (leader.Tracker.Confirm).
//   - A lease ends only by a LeaseRevoke entry. The leader proposes one when the lease has expired,
//     and never renews the lease again. The proposal is tied to the leader's term, so if it commits
//     under the next leader, it is applied before that leader renews anything.
//   - A lease checkpoint is cleared before a renewal returns, also tied to the term. That holds
//     with the feature gate off as well, because other members may have written the checkpoint and
//     may act on it (checkpoints.go).
//
// A lease is only reported as missing after a quorum has confirmed that there is no newer leader.
//
// # Goroutines
//
// Package server starts Run and ClearInherited. Run is idle while this member does not lead. It starts
// one goroutine for each revocation, at most revokesAtOnce. A batch of forwarded renewals that has to
// wait for another batch has a goroutine, which ends when no caller waits for it any more (forward.go).
// All end with the member.
// Each call ends with its context, after the request timeout, or with the member.
package leasesvc
