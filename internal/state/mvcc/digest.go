package mvcc

import (
	"hash/crc32"
	"math/bits"

	"keelson/internal/storage/revlog"
)

// Digest returns a checksum of all changes since the store was opened. Between any two raft log
// entries it increases by the same amount on all members. Only the applier may call it.
//
// It is a sum rather than a hash chain, so the difference between two members' digests stays constant
// as long as they apply the same changes. Comparing these differences shows which members agree.
func (s *Store) Digest() uint64 { return s.digest }

// digestOf hashes the revision and payload of a record. It omits Meta.Prev, which is unknown to members
// that imported their state from etcd.
func digestOf(m *revlog.Meta, kv []byte) uint64 {
	const a, b = 0x9e3779b97f4a7c15, 0xc2b2ae3d27d4eb4f // odd, with random bits
	x := uint64(m.Rev.Main)*a + uint64(m.Rev.Sub)<<1
	if m.Tombstone {
		x++
	}
	hi, lo := bits.Mul64(x^b, uint64(crc32.Checksum(kv, castagnoli))<<32^uint64(len(kv))^a)
	return hi ^ lo
}
