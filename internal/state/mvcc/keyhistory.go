package mvcc

import (
	"keelson/internal/base"
	"keelson/internal/state/mvcc/keyindex"
)

// KeyVersion is a put or a delete of a key.
type KeyVersion struct {
	Revision int64
	Deleted  bool
}

// KeyHistory returns up to limit versions of a key that can still be read, newest first. It does not read
// any records.
func (v *View) KeyHistory(key []byte, limit int) []KeyVersion {
	var all []KeyVersion
	for at := v.Revision(); at >= v.CompactRevision() && len(all) < limit; {
		mod, deleted, ok := v.root.At(key, at)
		if !ok || deleted && mod.Main <= v.CompactRevision() {
			break
		}
		all = append(all, KeyVersion{mod.Main, deleted})
		at = mod.Main - 1
	}
	return all
}

// ScanKeys calls yield for each key that the index has in a range, in order, until yield returns false. It passes
// the key's newest version, which may be a deletion, and the number of its versions. The key is valid only during
// the call. ScanKeys reads no records.
func (v *View) ScanKeys(kr base.KeyRange, yield func(key []byte, newest KeyVersion, versions int) bool) {
	if kr.IsEmpty() {
		return
	}
	lo, hi := kr.Bounds()
	v.root.ScanAll(lo, hi, func(key []byte, olds []keyindex.Old, latest Entry) bool {
		return yield(key, KeyVersion{latest.Mod.Main, latest.Tombstone}, len(olds)+1)
	})
}
