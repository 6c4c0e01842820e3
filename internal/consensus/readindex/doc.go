// Package readindex batches linearizable reads, so that many reads share one read index from raft.
//
// At most one round is active at a time. The round asks raft for the commit index. Reads that arrive later
// must not use that result, which may be too old for them, so they wait together for the next round.
//
//	reads:  a b . . . c d e
//	round:  [-- 1 --] [--- 2 ---]      Round 1 serves read "a". Read "b" and later reads arrived
//	                                   after round 1 started, so round 2 serves them.
//
// If this member leads from the start to the end of a round, the round proves that it was the
// leader when the round started (Rounds.Confirmed).
package readindex
