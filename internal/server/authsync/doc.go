// Package authsync makes a cluster's users and roles match the file of --auth-file. ADR 13 gives the reasons for its
// rules.
//
// Each member that has the flag runs one Syncer, which does this once per second:
//
//	read     the file and its password files (syncer.go)
//	compare  them with the store, which yields a list of ordinary Auth requests (plan.go)
//	ask      the other members for their digests, but only if that list is not empty (peers.go)
//	propose  the requests, if the digests agree, this member has the lowest ID, and a comparison is pending
//
// A comparison becomes pending on a member when the member starts, when its file changes, and while authentication is
// off. It stays pending until the store matches that member's file. Nothing else is remembered, so any member can
// finish the work of one that has crashed. While no member has a comparison pending, manual changes are left alone.
//
// The member is closed to clients while authentication is off, and from startup until it has settled. It settles as
// soon as the store matches the file or cannot be expected to, and at the latest after settleLimit without progress.
//
// The caller runs Syncer.Run on one goroutine. All other methods may be called from any goroutine.
package authsync
