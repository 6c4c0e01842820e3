package opssvc

import (
	"bytes"
	"context"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// One SearchKeys call ends when it reaches any of these limits, so that it holds its read slot for only a few
// milliseconds. The client continues with another call, which waits for its turn again.
const (
	maxSearchedVersions = 50_000
	maxSearchedBytes    = 8 << 20
	maxFoundKeys        = 1000
	maxFoundBytes       = 128 << 10
)

const (
	// foundKeyOverhead estimates the memory for one key in the response, apart from the key itself.
	foundKeyOverhead = 96
	// searchMemory covers a response of the usual maximum size and its encoded form.
	searchMemory = 2 * maxFoundBytes
)

// SearchKeys implements rpc.Operations.
func (s *Service) SearchKeys(
	ctx context.Context,
	r *keelsonv1.SearchKeysRequest,
) (*keelsonv1.SearchKeysResponse, error) {
	if len(r.Key) == 0 {
		return nil, errs.ErrEmptyKey
	}
	who, err := s.cfg.Callers.Of(ctx)
	if err == nil {
		err = who.CheckRead(base.KeyRange{Key: r.Key, End: r.RangeEnd})
	}
	if err != nil {
		return nil, err
	}
	if err := caller.Hold(ctx, searchMemory); err != nil {
		return nil, err
	}
	out, size, err := s.search(ctx, who, r)
	if err != nil {
		return nil, err
	}
	// The last key and Next can exceed the estimate. The wait for them must not hold the read slot.
	if excess := 2*size - searchMemory; excess > 0 {
		if err := caller.Hold(ctx, excess); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// search runs one step of a search in the client's turn. It also returns the approximate size of the response.
func (s *Service) search(
	ctx context.Context,
	who auth.Caller,
	r *keelsonv1.SearchKeysRequest,
) (out *keelsonv1.SearchKeysResponse, size int, err error) {
	keys := base.KeyRange{Key: r.Key, End: r.RangeEnd}
	release, err := s.cfg.AwaitScan(ctx, who, keys, maxSearchedVersions)
	if err != nil {
		return nil, 0, err
	}
	defer release()
	v, err := s.cfg.ViewFor(who)
	if err != nil {
		return nil, 0, err
	}
	defer v.Release()
	limit := int(r.Limit)
	if limit <= 0 || limit > maxFoundKeys {
		limit = maxFoundKeys
	}
	out = &keelsonv1.SearchKeysResponse{}
	var searchedVersions, searchedBytes int
	v.ScanKeys(keys, func(key []byte, newest mvcc.KeyVersion, versions int) bool {
		full := len(out.Keys) == limit || size >= maxFoundBytes
		if full || searchedVersions >= maxSearchedVersions || searchedBytes >= maxSearchedBytes {
			out.Next = bytes.Clone(key)
			return false
		}
		searchedVersions += versions
		searchedBytes += len(key)
		// The index can still have a compacted deletion, but the deleted value can no longer be read.
		compacted := newest.Deleted && newest.Revision <= v.CompactRevision()
		if compacted || r.DeletedOnly && !newest.Deleted || !bytes.Contains(key, r.Contains) {
			return true
		}
		found := &keelsonv1.FoundKey{Key: bytes.Clone(key)}
		if newest.Deleted {
			found.DeletedRevision = newest.Revision
		}
		out.Keys = append(out.Keys, found)
		size += len(key) + foundKeyOverhead
		return true
	})
	return out, size + len(out.Next), nil
}
