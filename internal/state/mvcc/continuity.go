package mvcc

import (
	"bytes"
	"fmt"

	"keelson/internal/storage/revlog"
)

// continuationSample is how many records CheckContinues compares.
const continuationSample = 1024

// HistoryError reports that two stores did not result from the same writes.
type HistoryError struct {
	Revision int64 // a revision at which they differ
}

func (e *HistoryError) Error() string {
	return fmt.Sprintf("the two histories differ at revision %d", e.Revision)
}

// CheckContinues returns a *HistoryError if v cannot be a later state of the store that the earlier view came
// from. It compares only the oldest records of v, and compaction may have removed all evidence, so a nil
// result does not prove that the views share a history. Damaged records in the earlier view are skipped.
func (v *View) CheckContinues(earlier *View) error {
	var mismatch error
	left := continuationSample
	err := v.Records(func(r revlog.Record) bool {
		switch {
		case r.Tombstone || r.Create > earlier.rev:
			// The earlier view knows nothing about this record.
		case r.Create == 0:
			// This is not a key, but the placeholder with which a restore or a recovery raises the revision.
		case r.Rev.Main > earlier.rev:
			// The key has existed since before earlier.rev.
			_, deleted, found := earlier.root.At(r.Key, earlier.rev)
			if deleted || !found {
				mismatch = &HistoryError{r.Create}
			}
		case r.Rev.Main > earlier.compactRev || v.compactRev >= earlier.compactRev:
			// The earlier view has not compacted anything that v still has.
			kv, _, err := LocalView{earlier}.KVAt(r.Rev)
			if err == nil && !bytes.Equal(kv, r.KV) {
				mismatch = &HistoryError{r.Rev.Main}
			}
		}
		left--
		return mismatch == nil && left > 0
	})
	if err != nil {
		return err
	}
	return mismatch
}
