package etcddb

import (
	"hash/crc32"
	"hash/maphash"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// KVHasher computes etcd's HashKV in one pass over the records of a store. A finished compaction
// leaves at most one record per key at or below its revision, and that record is hashed only if the
// key has not changed since. Because this is not known until the end, the hasher keeps 16 bytes for
// each such record, including its checksum, and Sum combines the checksums.
type KVHasher struct {
	compacted int64
	seed      maphash.Seed
	old       []oldRecord
	changed   map[uint64]bool // keys with a record after the compaction; the value is true if the key exists
	all, late uint32          // checksum of all records, and of those after the compaction
	lateBytes int64
	key       []byte
}

// oldRecord describes a key's record at or below the compaction revision.
type oldRecord struct {
	key   uint64 // hash
	sum   uint32
	bytes uint32
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewKVHasher returns a hasher for a store that was compacted at the given revision. A negative revision means
// that the store was never compacted.
func NewKVHasher(compacted int64) *KVHasher {
	return &KVHasher{
		compacted: compacted,
		seed:      maphash.MakeSeed(),
		changed:   map[uint64]bool{},
		all:       crc32.Checksum([]byte(KeyBucket), castagnoli),
	}
}

// Add adds the next record in revision order. It does not retain payload.
func (h *KVHasher) Add(rev base.Revision, tombstone bool, payload []byte) {
	if rev.Main == h.compacted && tombstone {
		return
	}
	h.key = base.AppendRevision(h.key[:0], rev, tombstone)
	h.all = crc32.Update(crc32.Update(h.all, castagnoli, h.key), castagnoli, payload)
	var kv wire.KeyValueView
	_ = kv.UnmarshalWire(payload) // malformed records are detected when they are read
	if rev.Main > h.compacted {
		h.late = crc32.Update(crc32.Update(h.late, castagnoli, h.key), castagnoli, payload)
		h.lateBytes += int64(len(h.key) + len(payload))
		if h.compacted >= 0 {
			h.changed[maphash.Bytes(h.seed, kv.Key)] = !tombstone
		}
	} else if !tombstone {
		sum := crc32.Update(crc32.Checksum(h.key, castagnoli), castagnoli, payload)
		h.old = append(h.old, oldRecord{maphash.Bytes(h.seed, kv.Key), sum, uint32(len(h.key) + len(payload))})
	}
}

// Sum returns the hash of all records so far.
func (h *KVHasher) Sum() uint32 {
	sum, exists := crc32.Checksum([]byte(KeyBucket), castagnoli), false
	for _, r := range h.old {
		if _, changed := h.changed[r.key]; !changed {
			sum, exists = joinSums(sum, r.sum, int64(r.bytes)), true
		}
	}
	for _, is := range h.changed {
		exists = exists || is
	}
	if !exists { // etcd hashes all records then
		return h.all
	}
	return joinSums(sum, h.late, h.lateBytes)
}

// joinSums returns the CRC of the concatenation of two byte strings, given their CRCs a and b and
// the length of the second. It multiplies a by x^(8*bytes) modulo the polynomial. The highest bit of
// a value is the coefficient of x^0.
func joinSums(a, b uint32, bytes int64) uint32 {
	for i := 3; bytes > 0; i, bytes = i+1, bytes>>1 {
		if bytes&1 != 0 {
			a = multiply(powers[i], a)
		}
	}
	return a ^ b
}

// powers[i] is x^(2^i) modulo the polynomial.
var powers = func() (p [67]uint32) {
	p[0] = 1 << 30
	for i := 1; i < len(p); i++ {
		p[i] = multiply(p[i-1], p[i-1])
	}
	return p
}()

func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		if a>>31 != 0 {
			product ^= b
		}
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}
