package hashcheck

import (
	"cmp"
	"slices"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// verdict says whether a majority of the voters has a digest other than this member's.
type verdict struct {
	outvoted bool
	index    base.Index // the entry whose digests decided
}

// revise returns the verdict after a comparison. The newest entry whose digests are conclusive decides. Digests are
// conclusive if a majority shares a different digest, or if no such majority could form even with all missing
// voters. If no entry is conclusive, the verdict stands, so an outvoted member does not return to service just
// because the others are unreachable. Entries before the last deciding entry are ignored, because they may
// predate the divergence.
func (v verdict) revise(
	id base.MemberID,
	own peerapi.DigestReply,
	peers []peerDigests,
	voters []membership.Member,
) verdict {
	points := slices.Clone(own.Points)
	slices.SortFunc(points, func(a, b peerapi.Digest) int { return cmp.Compare(b.Index, a.Index) })
	quorum := membership.Quorum(len(voters))
	for _, at := range points {
		if at.Index < v.index {
			break
		}
		against, missing := tally(id, at, peers, voters)
		if against >= quorum {
			return verdict{outvoted: true, index: at.Index}
		}
		if against+missing < quorum {
			return verdict{index: at.Index}
		}
	}
	return v
}

// tally returns the size of the largest group of voters that share a digest different from this member's, and the
// number of voters that have no digest for that entry. The votes of outvoted members do not count, so a member
// withdraws only if a majority is still serving. A member with copied data that disagrees counts as missing; see
// witness.go.
func tally(
	id base.MemberID,
	own peerapi.Digest,
	peers []peerDigests,
	voters []membership.Member,
) (against, missing int) {
	votes := map[uint64]int{}
	for _, p := range peers {
		if !slices.ContainsFunc(voters, func(m membership.Member) bool { return m.ID == p.id }) {
			continue
		}
		i := slices.IndexFunc(p.reply.Points, func(d peerapi.Digest) bool {
			return d.Index == own.Index && d.Since == own.Since
		})
		if !p.reply.Known || i < 0 {
			missing++
			continue
		}
		sum := p.reply.Points[i].Sum
		if sum != own.Sum && !isWitness(p.reply, id) {
			missing++
			continue
		}
		if sum != own.Sum && !p.reply.Outvoted {
			votes[sum]++
			against = max(against, votes[sum])
		}
	}
	return against, missing
}
