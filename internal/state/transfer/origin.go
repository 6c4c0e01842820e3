package transfer

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash"

	"keelson/internal/base"
	"keelson/internal/state"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
)

// originDigest computes Incoming.Digest. The digest covers everything that the members of a restored cluster
// must have in common, and nothing that depends on the member or on the layout of the source file.
type originDigest struct {
	hash hash.Hash
	head []byte // scratch memory
}

// originBytes is the length of the digest before it is formatted.
const originBytes = 16

// digestRecords changes c so that its records are added to the returned digest as they are read.
func digestRecords(c *etcddb.Content) *originDigest {
	d := &originDigest{hash: sha256.New()}
	records := c.Records
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		return records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			deleted := int64(0)
			if tombstone {
				deleted = 1
			}
			d.add(payload, rev.Main, int64(rev.Sub), deleted)
			return yield(rev, tombstone, payload)
		})
	}
	return d
}

// add hashes some numbers, followed by data with its length.
func (d *originDigest) add(data []byte, numbers ...int64) {
	d.head = d.head[:0]
	for _, n := range numbers {
		d.head = binary.AppendVarint(d.head, n)
	}
	d.head = binary.AppendVarint(d.head, int64(len(data)))
	d.hash.Write(d.head)
	d.hash.Write(data)
}

// finish adds the revisions and the small stores of the checkpoint, and returns the digest.
func (d *originDigest) finish(ck *checkpoint.Checkpoint) string {
	d.add(nil, 0, ck.Revision, ck.ScheduledCompact) // no record has the revision 0
	for _, name := range []string{state.SectionLeases, state.SectionAlarms, state.SectionAuth} {
		data, _ := ck.Section(name)
		d.add(data)
	}
	return hex.EncodeToString(d.hash.Sum(nil)[:originBytes])
}
