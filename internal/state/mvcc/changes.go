package mvcc

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/storage/revlog"
)

// Changes yields the records from main revision from on, in revision order, until yield returns
// false. They include compacted ones that the log still has: see revlog.Log.Hold. A record is valid
// until yield returns.
func (v *View) Changes(from int64, yield func(r revlog.Record) bool) error {
	return v.log.Scan(base.Revision{Main: from}, base.Revision{Main: v.rev + 1}, yield)
}

// HashKV is Store.HashKV at the view's revision, with the compaction of the view.
func (v *View) HashKV(ctx context.Context) (KVHash, error) {
	return v.hashKV(ctx, hashPlan{rev: v.rev, compactRev: v.compactRev, keepsNone: v.noneLiveAt(v.rev)})
}
