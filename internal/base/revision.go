package base

import (
	"cmp"
	"encoding/binary"
	"fmt"
)

// Revision identifies one change to one key. Main is the store revision of the transaction; an empty
// store is at revision 1, so the first write creates revision 2. Sub numbers the changes within the
// transaction, starting at 0. The zero Revision means no revision.
type Revision struct {
	Main int64
	Sub  int64
}

// IsZero reports whether r is the zero Revision.
func (r Revision) IsZero() bool { return r == Revision{} }

// Compare orders revisions by Main, then Sub.
func (r Revision) Compare(o Revision) int {
	if c := cmp.Compare(r.Main, o.Main); c != 0 {
		return c
	}
	return cmp.Compare(r.Sub, o.Sub)
}

// Less reports whether r comes before o.
func (r Revision) Less(o Revision) bool { return r.Compare(o) < 0 }

func (r Revision) String() string { return fmt.Sprintf("%d/%d", r.Main, r.Sub) }

// Sizes of an encoded revision in etcd's "key" bucket.
const (
	RevisionBytes  = 17 // big-endian main, '_', big-endian sub
	TombstoneBytes = 18 // the same, followed by 't'
)

// AppendRevision appends r, encoded as a key of etcd's "key" bucket, to dst. The encoding is Main and Sub as
// 8-byte big-endian integers separated by '_', followed by 't' for a tombstone. HashKV and .db snapshots use it.
func AppendRevision(dst []byte, r Revision, tombstone bool) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.Main))
	dst = append(dst, '_')
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.Sub))
	if tombstone {
		dst = append(dst, 't')
	}
	return dst
}
