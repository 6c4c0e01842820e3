package backup

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash/maphash"

	"github.com/cespare/xxhash/v2"
)

// keyID stands for a key in a map, to save memory. It has 96 bits, so collisions do not occur in practice, and
// clients cannot provoke them because the hash seeds are random.
type keyID [3]uint32

// keyHasher computes key IDs. They are never stored, so the seeds do not affect any result.
type keyHasher [2]maphash.Seed

func newKeyHasher() keyHasher { return keyHasher{maphash.MakeSeed(), maphash.MakeSeed()} }

func (h keyHasher) id(key []byte) keyID {
	a, b := maphash.Bytes(h[0], key), maphash.Bytes(h[1], key)
	return keyID{uint32(a), uint32(a >> 32), uint32(b)}
}

// Digester computes a digest of the live keys, with their values, revisions, versions and leases. The result
// depends only on the state, so it is the same whether the Digester saw the whole history or what a compaction
// left of it. The digest detects mistakes; protection against forgery comes from the signatures.
//
// A Digester uses 20 to 40 bytes per live key. It is not safe for concurrent use.
type Digester struct {
	secret []byte // nil for a repository in plaintext
	hasher keyHasher
	live   map[keyID]uint32 // the hash of each live key's marshaled KeyValue
	sum    uint64           // of the values in live
}

// NewDigester returns a Digester for an empty key space. Its digests are valid only with the Repository's key.
func (r *Repository) NewDigester() *Digester {
	d := &Digester{hasher: newKeyHasher(), live: map[keyID]uint32{}}
	if r.key != nil {
		d.secret = r.key.digestKey
	}
	return d
}

// Add applies the next record, in revision order. The payload is the marshaled KeyValue. Add ignores records
// without a key, which a restore writes to raise the revision, and retains neither slice.
func (d *Digester) Add(key []byte, tombstone bool, payload []byte) {
	if len(key) == 0 {
		return
	}
	id := d.hasher.id(key)
	d.sum -= uint64(d.live[id])
	if tombstone {
		delete(d.live, id)
		return
	}
	hash := uint32(xxhash.Sum64(payload))
	d.live[id] = hash
	d.sum += uint64(hash)
}

// Keys returns the number of live keys.
func (d *Digester) Keys() int { return len(d.live) }

// Digest returns the digest of the current state. It is keyed, because digests are stored in plaintext, and the
// difference between two sums would let a reader confirm a guess at a value.
func (d *Digester) Digest() string {
	mac := hmac.New(sha256.New, d.secret)
	mac.Write(binary.LittleEndian.AppendUint64(nil, d.sum))
	mac.Write(binary.LittleEndian.AppendUint64(nil, uint64(len(d.live))))
	return hex.EncodeToString(mac.Sum(nil)[:16])
}
