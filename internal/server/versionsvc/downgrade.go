package versionsvc

import (
	"context"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/api/v3/version"
	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// Downgrade checks, enables or cancels a downgrade of the cluster.
func (m *Manager) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	err := m.cfg.Callers.CheckRoot(ctx)
	if err != nil {
		return nil, err
	}
	switch r.Action {
	case pb.DowngradeRequest_VALIDATE:
		_, err = m.validate(ctx, r.Version)
	case pb.DowngradeRequest_ENABLE:
		err = m.enable(ctx, r.Version)
	case pb.DowngradeRequest_CANCEL:
		// As in etcd, a client is never told that canceling failed.
		if err := m.cancel(ctx); err != nil {
			m.cfg.Logger.Warn("failed to cancel downgrade", zap.Error(err))
		}
	default:
		return nil, errs.ErrUnknownMethod
	}
	if err != nil {
		return nil, err
	}
	h := m.cfg.Member.Header()
	return &pb.DowngradeResponse{
		Header:  &pb.ResponseHeader{ClusterId: h.ClusterID, MemberId: h.MemberID, Revision: h.Revision, RaftTerm: h.RaftTerm},
		Version: version.Cluster(m.cfg.Members.Version()),
	}, nil
}

// IsDowngrading reports whether a downgrade is under way.
func (m *Manager) IsDowngrading(ctx context.Context) (bool, error) {
	if err := m.cfg.Member.Linearize(ctx); err != nil {
		return false, err
	}
	return m.cfg.Members.DowngradeJob().Enabled, nil
}

// validate checks that the cluster may be downgraded to a version now.
func (m *Manager) validate(ctx context.Context, to string) (*semver.Version, error) {
	target, err := parseTarget(to)
	if err != nil {
		return nil, errs.ErrWrongDowngradeVersionFormat
	}
	if m.cluster() == nil {
		return nil, errs.ErrClusterVersionUnavailable
	}
	downgrading, err := m.IsDowngrading(ctx)
	switch {
	case err != nil:
		return nil, err
	case *target != below(m.cluster()):
		return nil, errs.ErrInvalidDowngradeTargetVersion
	case downgrading:
		return nil, errs.ErrDowngradeInProcess
	}
	return target, nil
}

func (m *Manager) enable(ctx context.Context, to string) error {
	target, err := m.validate(ctx, to)
	if err != nil {
		m.cfg.Logger.Warn("reject downgrade request", zap.Error(err))
		return err
	}
	_, err = m.cfg.Member.Propose(
		ctx,
		wire.KindDowngradeInfoSet,
		&membershippb.DowngradeInfoSetRequest{Enabled: true, Ver: target.String()},
	)
	return err
}

func (m *Manager) cancel(ctx context.Context) error {
	downgrading, err := m.IsDowngrading(ctx)
	switch {
	case err != nil:
		return err
	case !downgrading:
		return errs.ErrNoInflightDowngrade
	}
	_, err = m.cfg.Member.Propose(ctx, wire.KindDowngradeInfoSet, &membershippb.DowngradeInfoSetRequest{})
	return err
}

// target returns the target version of the downgrade in progress, or nil if there is none.
func (m *Manager) target() *semver.Version {
	job := m.cfg.Members.DowngradeJob()
	if !job.Enabled {
		return nil
	}
	v, err := parse(job.Target)
	if err != nil {
		return nil
	}
	return v
}

// RunDowngrade ends a downgrade when every member runs the target version.
func (m *Manager) RunDowngrade() {
	if m.cfg.DowngradeCheck <= 0 {
		return
	}
	t := m.cfg.Clock.NewTicker(m.cfg.DowngradeCheck)
	defer t.Stop()
	for {
		select {
		case <-t.C():
		case <-m.cfg.Life.Done():
			return
		}
		term, target := m.cfg.Leader.Term(), m.target()
		if term == 0 || target == nil || !m.allRun(*target) {
			continue
		}
		m.cfg.Logger.Info("the cluster has been downgraded", zap.String("cluster-version", target.String()))
		_, err := m.cfg.Member.ProposeAsLeader(
			m.cfg.Life.Context(),
			term,
			wire.KindDowngradeInfoSet,
			&membershippb.DowngradeInfoSetRequest{},
		)
		if err != nil {
			m.cfg.Logger.Warn("failed to cancel downgrade", zap.Error(err))
		}
	}
}

func (m *Manager) allRun(target semver.Version) bool {
	for _, s := range m.servers(m.cfg.Life.Context()) {
		if v, err := parse(s.version); err != nil || *v != target {
			return false
		}
	}
	return true
}
