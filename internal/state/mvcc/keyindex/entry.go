package keyindex

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"

	"keelson/internal/base"
)

// Entry is the latest version of a key. For a tombstone, the Create, Version and Lease fields are zero.
type Entry struct {
	Mod       base.Revision
	Create    int64 // main revision of the put that created the key
	Version   int64 // number of puts since the key was created, starting at 1
	Lease     base.LeaseID
	Tombstone bool
}

// Old is an older version of a key that is retained.
type Old struct {
	Rev       base.Revision
	Tombstone bool
}

// slot is an Entry without the lease, which is in the side table. appendSlot encodes it.
type slot struct {
	main    int64
	create  int64
	version int64
	sub     uint32
	link    uint32 // tombstoneBit | position of the newest older version in side.log, 0 = none
}

// tombstoneBit marks a tombstone in slot.link and record.link. The other 31 bits are a
// recordPos.
const tombstoneBit = 1 << 31

func (s *slot) tombstone() bool         { return s.link&tombstoneBit != 0 }
func (s *slot) newest() recordPos       { return recordPos(s.link &^ tombstoneBit) }
func (s *slot) setNewest(p recordPos)   { s.link = s.link&tombstoneBit | uint32(p) }
func (s *slot) revision() base.Revision { return base.Revision{Main: s.main, Sub: int64(s.sub)} }

// makeSlot returns the slot of e, without older versions.
func makeSlot(e Entry) slot {
	s := slot{main: e.Mod.Main, sub: packSub(e.Mod)}
	if e.Tombstone {
		s.link = tombstoneBit
		return s
	}
	s.create, s.version = e.Create, e.Version
	return s
}

// live returns 1 for a live key, 0 for a tombstone.
func (s *slot) live() int64 {
	if s.tombstone() {
		return 0
	}
	return 1
}

// packSub converts the sub revision to 32 bits. No transaction has 2^32 changes, as requests
// are far smaller.
func packSub(r base.Revision) uint32 {
	if r.Sub < 0 || r.Sub > math.MaxUint32 {
		panic(fmt.Sprintf("keyindex: sub-revision of %v is outside 0..%d", r, uint32(math.MaxUint32)))
	}
	return uint32(r.Sub)
}

// mustFollow panics unless revision next comes after revision prev. This package relies on versions being
// added in revision order.
func mustFollow(prev, next base.Revision) {
	if !prev.Less(next) {
		panic(fmt.Sprintf("keyindex: revision %v does not follow %v of the same key", next, prev))
	}
}

// appendSlot appends the encoding of a slot, five uvarints:
//
//	main, main-create, version, sub, link<<1|tombstone
//
// A key that was put once takes eight or nine bytes instead of 32. The difference main-create wraps around,
// so any create revision can be encoded.
func appendSlot(b []byte, s *slot) []byte {
	b = binary.AppendUvarint(b, uint64(s.main))
	b = binary.AppendUvarint(b, uint64(s.main-s.create))
	b = binary.AppendUvarint(b, uint64(s.version))
	b = binary.AppendUvarint(b, uint64(s.sub))
	return binary.AppendUvarint(b, uint64(bits.RotateLeft32(s.link, 1)))
}

// slotBytes returns the length of what appendSlot appends.
func slotBytes(s *slot) int {
	return uvarintBytes(uint64(s.main)) + uvarintBytes(uint64(s.main-s.create)) + uvarintBytes(uint64(s.version)) +
		uvarintBytes(uint64(s.sub)) + uvarintBytes(uint64(bits.RotateLeft32(s.link, 1)))
}

func uvarintBytes(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

// readSlot decodes the slot at the start of b and returns its length. The loops are unrolled
// because range requests decode millions of slots.
func readSlot(b []byte, s *slot) int {
	main, at := uint64(b[0]), 1
	if main >= 0x80 {
		main, at = restOfUvarint(b, main, at)
	}
	age := uint64(b[at])
	at++
	if age >= 0x80 {
		age, at = restOfUvarint(b, age, at)
	}
	version := uint64(b[at])
	at++
	if version >= 0x80 {
		version, at = restOfUvarint(b, version, at)
	}
	sub := uint64(b[at])
	at++
	if sub >= 0x80 {
		sub, at = restOfUvarint(b, sub, at)
	}
	link := uint64(b[at])
	at++
	if link >= 0x80 {
		link, at = restOfUvarint(b, link, at)
	}
	s.main, s.create, s.version = int64(main), int64(main-age), int64(version)
	s.sub, s.link = uint32(sub), bits.RotateLeft32(uint32(link), -1)
	return at
}

// restOfUvarint decodes the rest of a uvarint whose first byte is v. The remaining bytes start at b[at].
func restOfUvarint(b []byte, v uint64, at int) (uint64, int) {
	v &= 0x7f
	for shift := 7; ; shift += 7 {
		c := uint64(b[at])
		at++
		v |= c & 0x7f << (shift & 63)
		if c < 0x80 {
			return v, at
		}
	}
}
