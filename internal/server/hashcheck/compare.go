package hashcheck

import (
	"cmp"
	"maps"
	"slices"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
)

// peerHash is another member's response.
type peerHash struct {
	id    base.MemberID
	urls  []string
	reply peerapi.HashKVReply
	err   error // set if there is no hash
}

// mismatch is a difference between the leader and a member.
type mismatch struct {
	member base.MemberID
	text   string    // message of the log line
	peer   *peerHash // nil if the leader's own hash changed
}

// compareWithLeader compares the leader's hash with the other members' hashes. The before argument is the hash that
// the leader computed before asking them. The after argument is the hash that it computed once it had applied
// everything that was committed when they responded, and the now argument is its revision at that point. No member
// may therefore be ahead of that revision, and hashes of the same revision after the same compaction must be equal.
func compareWithLeader(
	leader base.MemberID,
	before, after mvcc.KVHash,
	now int64,
	peers []peerHash,
) (found []mismatch) {
	if after.Revision == before.Revision && after.CompactRev == before.CompactRev && after.Hash != before.Hash {
		found = append(found, mismatch{leader, "found hash mismatch", nil})
	}
	for i := range peers {
		p := &peers[i]
		if p.err != nil {
			continue
		}
		if p.reply.Revision > now {
			found = append(found, mismatch{p.id, "revision from follower must be less than or equal to leader's", p})
		}
		if p.reply.CompactRevision > after.CompactRev {
			found = append(found, mismatch{p.id, "compact revision from follower must be less than or equal to leader's", p})
		}
		if p.reply.CompactRevision == before.CompactRev && p.reply.Hash != before.Hash {
			found = append(found, mismatch{p.id, "same compact revision then hashes must match", p})
		}
	}
	return found
}

// comparison is the result of comparing the hashes of one compaction.
type comparison struct {
	// conclusive means that earlier compactions need not be compared, because all members have the same hash or a
	// difference was found.
	conclusive bool
	// different lists the members that do not have the majority's hash, grouped by hash. If there is no
	// majority, it lists all members.
	different []hashGroup
	// majority reports whether more than half of all members have the same hash. It is
	// only set if some members differ.
	majority bool
}

// hashGroup is a group of members that have the same hash.
type hashGroup struct {
	hash    uint64
	members []base.MemberID // ascending
}

// compareAll compares all members' hashes for one compaction.
func compareAll(leader base.MemberID, own mvcc.KVHash, peers []peerHash) comparison {
	by := map[uint64][]base.MemberID{uint64(own.Hash): {leader}}
	responded := 0
	for _, p := range peers {
		if !sameCompaction(own, p) {
			continue
		}
		responded++
		by[uint64(p.reply.Hash)] = append(by[uint64(p.reply.Hash)], p.id)
	}
	if len(by) == 1 {
		return comparison{conclusive: responded == len(peers)}
	}
	r := split(by, len(peers)+1)
	r.conclusive = true
	return r
}

// split separates the majority, if there is one, from the other members. The given map groups the members by hash.
func split(by map[uint64][]base.MemberID, members int) (r comparison) {
	for hash, ids := range by {
		if len(ids) >= membership.Quorum(members) {
			r.majority = true
			delete(by, hash)
			break
		}
	}
	for _, hash := range slices.Sorted(maps.Keys(by)) {
		slices.Sort(by[hash])
		r.different = append(r.different, hashGroup{hash, by[hash]})
	}
	slices.SortFunc(r.different, func(a, b hashGroup) int { return cmp.Compare(a.members[0], b.members[0]) })
	return r
}

// sameCompaction reports whether a member hashed after the same compaction as the leader.
func sameCompaction(own mvcc.KVHash, p peerHash) bool {
	return p.err == nil && p.reply.CompactRevision == own.CompactRev
}
