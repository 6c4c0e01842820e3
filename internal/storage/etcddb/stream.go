package etcddb

import (
	"encoding/binary"
	"slices"

	"keelson/internal/base"
)

// RecordTap is an io.Writer that extracts the records from a file while Plan.Write writes it. It
// buffers one page, which may be as large as the largest record. It treats any key that looks like a
// revision as a record: 17 bytes, with '_' as the ninth. Only user and role names could have that
// form, and their first 8 bytes would decode to a revision above 2^56, which is ignored.
type RecordTap struct {
	// Yield gets each record, in revision order. The bytes are valid until it returns.
	Yield func(rev base.Revision, tombstone bool, payload []byte)
	page  []byte
}

// Write implements io.Writer. An error means that the file is damaged.
func (t *RecordTap) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		want := int64(pageHeaderBytes)
		if len(t.page) >= pageHeaderBytes {
			want = (int64(binary.LittleEndian.Uint32(t.page[12:])) + 1) * pageBytes
		}
		take := int(min(want-int64(len(t.page)), int64(len(b))))
		t.page, b = append(t.page, b[:take]...), b[take:]
		if len(t.page) < pageBytes || int64(len(t.page)) < want {
			continue
		}
		if binary.LittleEndian.Uint16(t.page[8:])&flagLeaf != 0 {
			if err := t.leaf(t.page); err != nil {
				return 0, err
			}
		}
		t.page = t.page[:0]
		if cap(t.page) > keptBytes {
			t.page = nil
		}
	}
	return n, nil
}

// leaf yields the records of a leaf page.
func (t *RecordTap) leaf(page []byte) error {
	le := binary.LittleEndian
	count := int(le.Uint16(page[10:]))
	if pageHeaderBytes+count*entryBytes > len(page) {
		return broken("a page of %d bytes with %d entries", len(page), count)
	}
	for i := range count {
		e := page[pageHeaderBytes+i*entryBytes:]
		from := uint64(le.Uint32(e[4:]))
		mid := from + uint64(le.Uint32(e[8:]))
		to := mid + uint64(le.Uint32(e[12:]))
		if to > uint64(len(e)) {
			return broken("an entry outside of its page")
		}
		key, value := e[from:mid], e[mid:to]
		if le.Uint32(e)&bucketFlag != 0 {
			// A small bucket is inside its entry.
			if string(key) == KeyBucket && len(value) > bucketHeader+pageHeaderBytes && le.Uint64(value) == 0 {
				if err := t.leaf(value[bucketHeader:]); err != nil {
					return err
				}
			}
			continue
		}
		if rev, tombstone, err := ParseRevision(key); err == nil && rev.Main < maxTapped {
			t.Yield(rev, tombstone, slices.Clip(value))
		}
	}
	return nil
}

// maxTapped is higher than any real revision, and lower than a name decoded as a revision.
const maxTapped = 1 << 56
