// Package hashcheck finds members whose data differs.
//
// The hashes are those that HashKV returns, and cover all records up to a revision. Two members can be
// compared if both hashed the same revision after the same compaction. There are three checks:
//
//	AtStart             a member compares itself with the others before it serves
//	Compare             the leader compares the present key spaces
//	CompareCompactions  the leader compares the hashes that compactions left
//
// Run and RunCompactions repeat the latter two, each on a goroutine that package server starts and that ends
// with the member. Both raise the CORRUPT alarm for a member that differs, through the raft log. The cluster
// then rejects writes until the alarm is disarmed.
//
// CompareDigests is a cheap fourth check that is on by default. It raises no alarm: a member
// that a majority outvotes withdraws, and the others keep serving.
//
// CompareAt compares one revision for a backup, and raises no alarm.
//
// AtStart and Compare read every record on every member. The other members are asked concurrently, with the
// request timeout for each URL.
package hashcheck
