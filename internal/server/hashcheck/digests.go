package hashcheck

import (
	"encoding/binary"
	"slices"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
)

// Digests keeps the state's digest after selected raft entries: after each of the most recent entries, and after
// one in every stepEntries of the last 65,536 entries. Two members that have applied different numbers of entries
// then still have an index in common. It is owned by the apply goroutine.
type Digests struct {
	provenance
	owner  base.MemberID
	known  bool
	shift  uint64     // added to each sum
	since  base.Index // see peerapi.Digest
	recent [keptDigests]peerapi.Digest
	steps  [keptDigests]peerapi.Digest
}

const (
	keptDigests = 64
	stepEntries = 1024
)

// Note records the digest after an entry. The sum argument is the store's digest.
func (d *Digests) Note(index base.Index, sum uint64) {
	p := peerapi.Digest{Index: index, Sum: sum}
	d.recent[index%keptDigests] = p
	if index%stepEntries == 0 {
		d.steps[index/stepEntries%keptDigests] = p
	}
}

// Reply returns the digests for other members.
func (d *Digests) Reply() peerapi.DigestReply {
	r := peerapi.DigestReply{Known: d.known, Points: make([]peerapi.Digest, 0, 2*keptDigests)}
	r.Copied, r.Agreed = d.copied, slices.Clone(d.agreed)
	for _, kept := range [][keptDigests]peerapi.Digest{d.recent, d.steps} {
		for _, p := range kept {
			if p.Index > 0 {
				r.Points = append(r.Points, peerapi.Digest{Index: p.Index, Sum: p.Sum + d.shift, Since: d.since})
			}
		}
	}
	return r
}

// Agree adopts the given digest, which is the other members' digest after some entry. This makes this member's
// digests known. It does nothing if that entry is no longer kept.
func (d *Digests) Agree(at peerapi.Digest) {
	for _, p := range slices.Concat(d.recent[:], d.steps[:]) {
		if p.Index == at.Index {
			d.known, d.shift, d.since = true, at.Sum-p.Sum, at.Since
			d.provenance = provenance{copied: true}
			return
		}
	}
}

// digestVersion is the version of the format that AppendTo writes. Version 1 has no provenance, and omits the since
// field if it is 0.
const digestVersion = 2

// AppendTo appends the digest of a state for its checkpoint: version u8, sum u64, since u64, and the
// provenance. It appends nothing if the digest is not known.
func (d *Digests) AppendTo(dst []byte, sum uint64) []byte {
	if !d.known {
		return dst
	}
	dst = binary.LittleEndian.AppendUint64(append(dst, digestVersion), sum+d.shift)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(d.since))
	return d.appendTo(dst, d.owner)
}

// Restore resets d to the state that the given member has at the given index. The slice b is the digest section of
// the checkpoint, or empty if there is none, and sum is the store's digest. The digest of an empty state is 0.
func (d *Digests) Restore(owner base.MemberID, b []byte, index base.Index, sum uint64) {
	*d = Digests{owner: owner, known: index == 0, shift: -sum, provenance: provenance{copied: index != 0}}
	if len(b) >= 9 && (b[0] == 1 || b[0] == digestVersion) {
		d.known, d.shift = true, binary.LittleEndian.Uint64(b[1:])-sum
		if len(b) >= 17 {
			d.since = base.Index(binary.LittleEndian.Uint64(b[9:]))
			d.provenance = parseProvenance(b[17:], owner)
		}
	}
	d.Note(index, sum)
}
