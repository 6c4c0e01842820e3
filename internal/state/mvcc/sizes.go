package mvcc

import (
	"context"
	"fmt"

	"keelson/internal/base"
	"keelson/internal/state/mvcc/keyindex"
)

// KeySizes holds the number of bytes that one key's records take up in the revision log.
type KeySizes struct {
	Live    int64 // size of the newest version, or 0 if the key is deleted
	History int64 // size of all other retained versions, including tombstones
	Records int64
}

// IndexBytes returns approximately how much memory the key index uses.
func (v *View) IndexBytes() int64 { return v.root.MemoryBytes() }

// Sizes calls the add function for each key in a range, in order, with the sizes of the key's records. This
// includes deleted keys whose history is still retained. The key is valid only during the call. Sizes reads
// no records. It fails if ctx is done or if the index and the log disagree.
func (v *View) Sizes(ctx context.Context, kr base.KeyRange, add func(key []byte, s KeySizes)) error {
	if kr.IsEmpty() {
		return nil
	}
	var failed error
	size := func(rev base.Revision) int64 {
		n, ok := v.log.Size(rev)
		if !ok && failed == nil {
			failed = fmt.Errorf("mvcc: the revision log has no record of revision %v", rev)
		}
		return n
	}
	var read longRead
	lo, hi := kr.Bounds()
	v.root.ScanAll(lo, hi, func(key []byte, olds []keyindex.Old, latest Entry) bool {
		s := KeySizes{Records: int64(len(olds)) + 1}
		for i := range olds {
			s.History += size(olds[i].Rev)
		}
		if n := size(latest.Mod); latest.Tombstone {
			s.History += n
		} else {
			s.Live = n
		}
		add(key, s)
		if failed == nil {
			failed = read.step(ctx, len(key)+int(s.Records)*recordBytes)
		}
		return failed == nil
	})
	return failed
}
