package app

import (
	"context"

	"go.etcd.io/raft/v3/raftpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/replica"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/telemetry/traffic"
)

// activity implements the Top and Slow methods of keelson.v1.Operations.
type activity struct{ m *Member }

const defaultTop = 100

func (a activity) Top(ctx context.Context, r *keelsonv1.TopRequest) (*keelsonv1.TopResponse, error) {
	if err := a.check(ctx); err != nil {
		return nil, err
	}
	limit := int(r.Limit)
	if limit <= 0 {
		limit = defaultTop
	}
	out := &keelsonv1.TopResponse{
		MemberId:   uint64(a.m.ID()),
		MemberName: a.m.cfg.Name,
		Leader:     a.m.replica.State().Leader == a.m.ID(),
	}
	out.SingleKeyLeases = int64(a.m.r.machine.Leases.WithOneKey())
	held := a.m.Memory.Stats()
	out.MemoryBudgetBytes = held.Total
	a.m.traffic.Top(limit, held.ByClient, out)
	return out, nil
}

func (a activity) Slow(ctx context.Context, r *keelsonv1.SlowRequest) (*keelsonv1.SlowResponse, error) {
	if err := a.check(ctx); err != nil {
		return nil, err
	}
	limit := int(r.Limit)
	if limit <= 0 {
		limit = defaultSlow
	}
	return &keelsonv1.SlowResponse{
		MemberId:   uint64(a.m.ID()),
		MemberName: a.m.cfg.Name,
		Requests:   a.m.traffic.Slow(limit),
	}, nil
}

const defaultSlow = 256

func (a activity) check(ctx context.Context) error {
	if err := a.m.Server.Callers().CheckRoot(ctx); err != nil {
		return err
	}
	if !a.m.cfg.UsageMetrics {
		return errs.New(errs.FailedPrecondition, "this member does not count requests: it runs with --usage-metrics=false")
	}
	return nil
}

// accounts returns the function that opens a connection's traffic account, or nil if requests are not counted.
func (a activity) accounts() func() grpcserver.Account {
	if !a.m.cfg.UsageMetrics {
		return nil
	}
	return func() grpcserver.Account { return a.m.traffic.Open() }
}

// timedLog reports raft log writes to the meter, which uses them to explain slow requests.
type timedLog struct {
	replica.Log
	meter *traffic.Meter
}

func (l timedLog) Append(hs *raftpb.HardState, ents []*raftpb.Entry, mustSync bool) error {
	l.meter.SyncBegins()
	defer l.meter.SyncEnds()
	return l.Log.Append(hs, ents, mustSync)
}
