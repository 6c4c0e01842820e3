package mvcc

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
