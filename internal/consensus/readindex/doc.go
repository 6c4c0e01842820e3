// Package readindex combines linearizable reads, so that many reads need one read index from raft.
//
// At most one round is active. It asks raft for the commit index. Reads that come later must not
// use its result, which may be too old for them. They wait for the next round together.
//
//	reads:  a b . . . c d e
//	round:  [-- 1 --] [--- 2 ---]      1 serves a. b and later reads came after the start of 1:
//	                                   2 serves them
//
// If this member leads from the start to the end of a round, the round proves that it was the
// leader when the round started (Rounds.Confirmed).
package readindex
