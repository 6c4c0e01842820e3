package mvcc

import (
	"fmt"

	"keelson/internal/storage/revlog"
)

// Replace switches s to the state of the given store, which was opened on a snapshot received from another
// member. Readers are not interrupted: existing views keep the old state, and the old log stays in use
// until the last of them is released. The given store must not be used or closed afterward. Only the applier
// may call Replace, between batches.
//
// The Store object stays the same because View takes no lock: a reader that had fetched a
// pointer to the old Store would otherwise find it closed.
//
// If the given store has a lower revision, Replace returns an error and changes nothing. There are no
// events for the differences; the caller publishes an empty batch with the new revision to the
// watch hub. Any hash of the old state that is still being computed is canceled.
func (s *Store) Replace(from *Store) (old *revlog.Log, err error) {
	s.mustBeBetweenBatches("Replace")
	from.mustBeBetweenBatches("Replace")
	if from.rev < s.rev {
		return nil, fmt.Errorf("mvcc: the received snapshot ends at revision %d, but this store is already at %d",
			from.rev, s.rev)
	}
	hashes := s.hashes.Swap(from.hashes.Load())
	old = s.log
	s.cfg.Log, s.log = from.log, from.log
	s.tree, s.rev, s.lastLookup = from.tree, from.rev, lastLookup{}
	s.compactRev, s.finished, s.compaction = from.compactRev, from.finished, from.compaction
	s.installView()
	if v := from.view.Swap(nil); v != nil {
		v.Release()
	}
	hashes.close()
	return old, nil
}
