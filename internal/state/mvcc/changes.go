package mvcc

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/storage/revlog"
)

// Changes yields the records in revision order, starting at the given main revision, until yield returns
// false. This includes compacted records that are still in the log; see revlog.Log.Hold. A record is
// valid only until yield returns.
func (v *View) Changes(from int64, yield func(r revlog.Record) bool) error {
	return v.log.Scan(base.Revision{Main: from}, base.Revision{Main: v.rev + 1}, yield)
}

// HashKV is like Store.HashKV, using the view's revision and compact revision.
func (v *View) HashKV(ctx context.Context) (KVHash, error) {
	return v.hashKV(ctx, hashPlan{rev: v.rev, compactRev: v.compactRev, keepsNone: v.noneLiveAt(v.rev)})
}
