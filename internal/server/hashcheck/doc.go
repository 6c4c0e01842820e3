// Package hashcheck finds members whose data differs.
//
// The hashes are those of the call HashKV: of all records up to a revision. Two members
// can be compared when both hashed the same revision after the same compaction. There
// are three checks:
//
//	AtStart             a member compares itself with the others before it serves
//	Compare             the leader compares the present key spaces
//	CompareCompactions  the leader compares the hashes that compactions left
//
// Run and RunCompactions repeat the latter two, each on a goroutine that server starts
// and that ends with the member. Both raise the CORRUPT alarm of a member that differs,
// through the log. Until the alarm is disarmed, the cluster refuses writes.
//
// CompareDigests is a cheap fourth check that is on by default. It raises no alarm: a member
// that a majority outvotes withdraws, and the others keep serving.
//
// CompareAt compares one revision for a backup, and raises no alarm.
//
// AtStart and Compare read every record of every member. The other members are asked at
// the same time, each URL for the request timeout at most.
package hashcheck
