package mvcc

import (
	"hash/crc32"
	"math/bits"

	"keelson/internal/storage/revlog"
)

// Digest returns a checksum of all changes since the store was opened. Between two entries of the
// raft log it grows by the same number at all members. Applier only.
//
// It is a sum, not a chain: so the difference of two members stays the same while they apply the same
// changes, and shows which members agree.
func (s *Store) Digest() uint64 { return s.digest }

// digestOf mixes revision and payload of a record. It leaves out Meta.Prev, which members do not know if
// they got their state from etcd.
func digestOf(m *revlog.Meta, kv []byte) uint64 {
	const a, b = 0x9e3779b97f4a7c15, 0xc2b2ae3d27d4eb4f // odd, with random bits
	x := uint64(m.Rev.Main)*a + uint64(m.Rev.Sub)<<1
	if m.Tombstone {
		x++
	}
	hi, lo := bits.Mul64(x^b, uint64(crc32.Checksum(kv, castagnoli))<<32^uint64(len(kv))^a)
	return hi ^ lo
}
