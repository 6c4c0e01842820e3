package revlog

import (
	"encoding/binary"
	"math"

	"keelson/internal/base"
	"keelson/internal/base/decode"
)

// Flags of an encoded Meta. A field without its flag is zero and takes no bytes.
const (
	flagTombstone = 1 << iota
	flagSub
	flagPrev
	flagCreate
	flagVersion
	flagLease
	flagKeyInside // records only: the key is stored only in the payload

	flagsKnown = 1<<iota - 1
)

// maxMetaBytes bounds an encoded Meta without its key: flags and eight numbers.
const maxMetaBytes = 1 + 8*binary.MaxVarintLen64

// appendMeta encodes m without the bytes of its key. Main is stored as a delta from the
// argument from, and Create and Prev as deltas from Main, so that each usually takes one
// or two bytes. Deltas wrap around, so every value can be stored.
func appendMeta(dst []byte, m *Meta, from int64, flags byte) []byte {
	at := len(dst)
	dst = append(dst, 0)
	dst = binary.AppendUvarint(dst, uint64(m.Rev.Main-from))
	if m.Rev.Sub != 0 {
		flags |= flagSub
		dst = binary.AppendUvarint(dst, uint64(m.Rev.Sub))
	}
	if !m.Prev.IsZero() {
		flags |= flagPrev
		dst = binary.AppendUvarint(dst, uint64(m.Rev.Main-m.Prev.Main))
		dst = binary.AppendUvarint(dst, uint64(m.Prev.Sub))
	}
	if m.Create != 0 {
		flags |= flagCreate
		dst = binary.AppendUvarint(dst, uint64(m.Rev.Main-m.Create))
	}
	if m.Version != 0 {
		flags |= flagVersion
		dst = binary.AppendUvarint(dst, uint64(m.Version))
	}
	if m.Lease != 0 {
		flags |= flagLease
		dst = binary.AppendUvarint(dst, uint64(m.Lease))
	}
	if m.Tombstone {
		flags |= flagTombstone
	}
	dst[at] = flags
	return binary.AppendUvarint(dst, uint64(len(m.Key)))
}

// readMeta decodes what appendMeta wrote into m, except the key, and returns the flags
// and the key's length.
func readMeta(c *decode.Cursor, m *Meta, from int64) (flags byte, keyLen uint64) {
	flags = c.Byte()
	*m = Meta{Tombstone: flags&flagTombstone != 0}
	m.Rev.Main = from + int64(c.Uvarint())
	if flags&flagSub != 0 {
		m.Rev.Sub = int64(c.Uvarint())
	}
	if flags&flagPrev != 0 {
		m.Prev.Main = m.Rev.Main - int64(c.Uvarint())
		m.Prev.Sub = int64(c.Uvarint())
	}
	if flags&flagCreate != 0 {
		m.Create = m.Rev.Main - int64(c.Uvarint())
	}
	if flags&flagVersion != 0 {
		m.Version = int64(c.Uvarint())
	}
	if flags&flagLease != 0 {
		m.Lease = base.LeaseID(c.Uvarint())
	}
	keyLen = c.Uvarint()
	if flags&^byte(flagsKnown) != 0 || !ValidRevision(m.Rev) {
		c.Bad = true
	}
	return flags, keyLen
}

// ValidRevision reports whether a record may have the revision. Position tables
// store Sub in 32 bits. Append panics on an invalid revision.
func ValidRevision(r base.Revision) bool {
	return r.Main > 0 && r.Sub >= 0 && r.Sub <= math.MaxUint32
}
