package hashcheck

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
)

// A member that got its data or its digest from another member is called a copy. A copy is not an independent
// witness, because it repeats whatever was wrong at its source. Its vote therefore counts against a member
// only after the two have had equal digests. Any later difference arose in entries that both applied
// themselves. Once a copy has matched all other members, its vote also counts against members that join later.
//
// The copy records this history in its own checkpoints. If the record is lost, or was written by another
// member, the member remains a copy without a vote.

// provenance determines which members a member may vote against.
type provenance struct {
	copied bool
	agreed []base.MemberID // for a copy, the members whose digests it has matched since it was copied
}

// isWitness reports whether the vote of the member that sent the reply counts against the given member.
func isWitness(reply peerapi.DigestReply, against base.MemberID) bool {
	return reply.Known && (!reply.Copied || slices.Contains(reply.Agreed, against))
}

// Confirm records which members a copy has matched, and reports whether that changed anything. The given map
// holds the digests of all other members, with an empty value for members that did not respond.
func (d *Digests) Confirm(others map[base.MemberID]peerapi.DigestReply) bool {
	if !d.known || !d.copied {
		return false
	}
	own := d.Reply().Points
	isOwn := func(p peerapi.Digest) bool { return slices.Contains(own, p) }
	var agreed []base.MemberID
	for id, reply := range others {
		if slices.Contains(d.agreed, id) || reply.Known && slices.ContainsFunc(reply.Points, isOwn) {
			agreed = append(agreed, id)
		}
	}
	if len(agreed) == len(others) {
		d.provenance = provenance{}
		return true
	}
	slices.Sort(agreed)
	changed := !slices.Equal(agreed, d.agreed)
	d.agreed = agreed
	return changed
}

// appendTo appends owner u64, copied u8, and a u64 for each agreed member.
func (p provenance) appendTo(dst []byte, owner base.MemberID) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(owner))
	if !p.copied {
		return append(dst, 0)
	}
	dst = append(dst, 1)
	for _, id := range p.agreed {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(id))
	}
	return dst
}

// parseProvenance is the inverse of appendTo. Data that the given owner did not write is treated as a new copy.
func parseProvenance(b []byte, owner base.MemberID) provenance {
	if len(b) < 9 || len(b)%8 != 1 || binary.LittleEndian.Uint64(b) != uint64(owner) {
		return provenance{copied: true}
	}
	p := provenance{copied: b[8] != 0}
	for id := range slices.Chunk(b[9:], 8) {
		p.agreed = append(p.agreed, base.MemberID(binary.LittleEndian.Uint64(id)))
	}
	return p
}

// CheckWitnesses returns an error unless a majority of the voters may vote against another member, or
// has already outvoted it. Members without digests may not vote, because nothing shows where their data
// came from.
func (c *Checker) CheckWitnesses(ctx context.Context, against base.MemberID) error {
	own, err := c.Digests(ctx)
	if err != nil {
		return err
	}
	var witnesses []base.MemberID
	for _, p := range append(c.askDigests(ctx), peerDigests{id: c.cfg.ID, reply: own}) {
		if p.id == against && p.reply.Outvoted {
			return nil
		}
		if p.id != against && isWitness(p.reply, against) {
			witnesses = append(witnesses, p.id)
		}
	}
	if !c.areQuorum(witnesses) {
		return errors.New("no majority shows which data is right: some members may only have a copy of another's")
	}
	return nil
}
