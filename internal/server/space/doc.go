// Package space keeps the revision log below the space quota, and rejects writes that do not fit on the disk.
//
// The quota limits the data that is still needed: live records and uncompacted history (dbSizeInUse). Dead
// records are reclaimed before the segments (dbSize) reach the quota, sooner and faster as they get closer to
// it:
//
//	dbSize below 75 % of the quota   segments are rewritten when half of their bytes are dead
//	dbSize from there to the quota   the required share of dead bytes falls, the pace rises
//	dbSize at the quota              a write first waits for a rewrite, 500 ms at most
//	dbSizeInUse at the quota         a write waits for a running compaction, 3 s at most;
//	                                 then the NOSPACE alarm is raised
//
// The alarm is cleared again once dbSizeInUse has been below 90 % of the quota for a while (alarm.go).
//
// History that has not been backed up yet is not reclaimed, within limits. See KeepHistory.
//
// A full disk raises no alarm; writes are simply rejected until there is free space again. A committed entry
// must be applied, so the space for an entry is checked before it enters the raft log (freespace.go).
package space
