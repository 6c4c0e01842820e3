package opssvc

import (
	"context"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/timeline"
	"keelson/internal/storage/revlog"
)

// Config is the configuration of a Service.
type Config struct {
	ID         base.MemberID
	Name       string
	QuotaBytes int64 // negative means no quota

	KV *mvcc.Store
	// ViewFor returns the view for a client's read; see state.Machine.ViewFor.
	ViewFor func(auth.Caller) (*mvcc.View, error)
	// AwaitScan waits for a client's turn to examine keys; see readsvc.Service.AwaitScan.
	AwaitScan func(ctx context.Context, who auth.Caller, r base.KeyRange, keys int) (release func(), err error)

	Member  Member
	Queues  Queues
	Callers *caller.Resolver
	Ready   <-chan struct{} // closed when the member has caught up after startup
	// CatchUp waits until the member has applied everything that is committed, and reports whether it has.
	CatchUp func() bool
	Clock   clock.Clock
	Life    *lifecycle.Group
	Guard   *lifecycle.Guard // may be nil
}

// Member is the interface through which a Service uses the member that it belongs to.
type Member interface {
	HasLeader() bool
	// Log returns the current revision log.
	Log() *revlog.Log
}

// Queues reports the state of the admission queues.
type Queues interface {
	Report(now time.Time) *keelsonv1.AdmissionResponse
}

// Service serves a member's part of keelson.v1.Operations. All methods may be called from any goroutine.
type Service struct {
	cfg   Config
	times timeline.Timeline
	usage usageCount
}

// New returns a Service with an empty timeline. It starts no goroutines.
func New(cfg Config) *Service { return &Service{cfg: cfg, usage: newUsageCount()} }

// Admission implements rpc.Operations.
func (s *Service) Admission(ctx context.Context, _ *keelsonv1.AdmissionRequest) (*keelsonv1.AdmissionResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	out := s.cfg.Queues.Report(s.cfg.Clock.Now())
	out.MemberId, out.MemberName = uint64(s.cfg.ID), s.cfg.Name
	return out, nil
}
