// Package space keeps the revision log below the space quota, and refuses writes for which the disk
// has no room.
//
// The quota limits the data that is needed: live records, and history that is not compacted
// (dbSizeInUse). Dead records are reclaimed before the segments (dbSize) reach the quota, earlier
// and faster the less room is left:
//
//	dbSize below 75 % of the quota   segments are rewritten when half of their bytes are dead
//	dbSize from there to the quota   the required share of dead bytes falls, the pace rises
//	dbSize at the quota              a write first waits for a rewrite, 500 ms at most
//	dbSizeInUse at the quota         a write waits for a running compaction, 3 s at most;
//	                                 then the NOSPACE alarm is raised
//
// History that a backup does not have yet is not reclaimed, within bounds: KeepHistory.
//
// A full disk raises no alarm: writes are refused until there is room again. A committed entry must
// be applied, so the room for an entry is checked before it is in the raft log (room.go).
package space
