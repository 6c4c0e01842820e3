package opssvc

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/mvcc"
	"keelson/internal/telemetry/usage"
)

// usageReused is how long a Usage response is reused for identical requests.
const usageReused = 10 * time.Second

// usageCount lets one goroutine at a time count keys. Its single buffered element holds the last result.
type usageCount chan lastUsage

type lastUsage struct {
	request  *keelsonv1.UsageRequest
	response *keelsonv1.UsageResponse
	at       time.Time
}

func newUsageCount() usageCount {
	c := make(usageCount, 1)
	c <- lastUsage{}
	return c
}

// Usage implements rpc.Operations. It needs only the published view.
func (s *Service) Usage(ctx context.Context, r *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.CountKeys(ctx, r)
}

// CountKeys is Usage without the permission check, for the member itself. The response may be shared, so the
// caller must not modify it.
func (s *Service) CountKeys(ctx context.Context, r *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error) {
	var last lastUsage
	select {
	case last = <-s.usage:
	case <-ctx.Done():
		return nil, lifecycle.ContextError(lifecycle.Cause(ctx))
	}
	defer func() { s.usage <- last }()
	fresh := r.Fresh
	r.Fresh = false // it does not affect the response
	if !fresh && last.request != nil && s.cfg.Clock.Now().Sub(last.at) < usageReused && proto.Equal(last.request, r) {
		return last.response, nil
	}
	resp, err := s.countKeys(ctx, r)
	switch {
	case ctx.Err() != nil:
		return nil, lifecycle.ContextError(lifecycle.Cause(ctx))
	case err != nil:
		return nil, err // the error does not stop the member, because no client gets wrong data
	}
	last = lastUsage{r, resp, s.cfg.Clock.Now()}
	return resp, nil
}

func (s *Service) countKeys(ctx context.Context, r *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error) {
	start := s.cfg.Clock.Now()
	v := s.cfg.KV.View()
	defer v.Release()
	tally := usage.New(r)
	if err := v.Sizes(ctx, base.PrefixRange(r.Prefix), func(key []byte, k mvcc.KeySizes) {
		tally.Add(key, usage.Sizes{Live: k.Live, History: k.History, Versions: k.Records})
	}); err != nil {
		return nil, err
	}
	sizes := s.cfg.Member.Log().Stats()
	out := &keelsonv1.UsageResponse{
		MemberId: uint64(s.cfg.ID), MemberName: s.cfg.Name,
		Revision: v.Revision(), CompactRevision: max(v.CompactRevision(), 0),
		DbSize: sizes.Bytes, DbSizeInUse: sizes.LiveBytes, DbSizeQuota: max(s.cfg.QuotaBytes, 0),
		UnixMs: start.UnixMilli(), TookUs: s.cfg.Clock.Now().Sub(start).Microseconds(),
	}
	if p, ok := s.times.When(out.CompactRevision); ok {
		out.CompactUnixMs = p.Time.UnixMilli()
	}
	tally.Fill(out)
	return out, nil
}
