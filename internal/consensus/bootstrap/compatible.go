package bootstrap

import (
	"context"
	"errors"

	"github.com/coreos/go-semver/semver"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// minClusterVersion is the oldest cluster version that this release can join.
const minClusterVersion = "3.0.0"

// compatible reports whether this release can join the cluster: at least one other member has a
// compatible cluster version, and none has an incompatible one. Members that do not respond, or
// have no cluster version yet, are ignored.
func (s *starter) compatible(ctx context.Context, ms []membership.Member, own base.MemberID) bool {
	versions := map[base.MemberID]string{}
	for _, m := range ms {
		if m.ID == own {
			continue
		}
		v, err := s.askVersion(ctx, m)
		if err != nil {
			s.Logger.Warn("failed to get version", zap.Stringer("remote-member-id", m.ID), zap.Error(err))
			continue
		}
		versions[m.ID] = v.Cluster
		s.firstRevision = max(s.firstRevision, v.FirstRevision)
	}
	low, high := allowedVersions(s.askDowngrade(ctx, ms, own))
	good := false
	for _, m := range ms {
		text, known := versions[m.ID]
		if !known {
			continue
		}
		lg := s.Logger.With(zap.Stringer("remote-member-id", m.ID), zap.String("remote-member-cluster-version", text))
		v, err := semver.NewVersion(text)
		if err == nil {
			v.PreRelease = "" // 3.8.0-rc.1 counts as 3.8.0
		}
		switch {
		case err != nil:
			lg.Warn("failed to parse cluster version of remote member", zap.Error(err))
		case membership.TooOld(text):
			lg.Warn("cluster version of remote member is not compatible; upgrade every member to etcd 3.5 first")
			return false
		case v.LessThan(low):
			lg.Warn(
				"cluster version of remote member is not compatible; too low",
				zap.Stringer("minimum-cluster-version-supported", low),
			)
			return false
		case high.LessThan(*v):
			lg.Warn(
				"cluster version of remote member is not compatible; too high",
				zap.Stringer("maximum-cluster-version-supported", high),
			)
			return false
		default:
			good = true
		}
	}
	return good
}

// allowedVersions returns the range of cluster versions that this release may join, normally up to its own
// version. During a downgrade the range is exactly the next minor version, which the cluster still has.
func allowedVersions(downgrading bool) (low, high semver.Version) {
	own := semver.New(config.Version)
	low = *semver.New(minClusterVersion)
	high = semver.Version{Major: own.Major, Minor: own.Minor}
	if downgrading {
		high.Minor++
		low = high
	}
	return low, high
}

// askVersion requests the versions of a member, trying its URLs in order.
func (s *starter) askVersion(ctx context.Context, m membership.Member) (v peerapi.Versions, err error) {
	err = errors.New("no peer URL")
	for _, u := range m.PeerURLs {
		asking, cancel := withTimeout(ctx, s.Clock, s.cfg.Raft.RequestTimeout())
		v, err = s.Peers.Version(asking, u)
		cancel()
		if err == nil {
			return v, nil
		}
		s.Logger.Warn(
			"failed to reach the peer URL",
			zap.String("address", u+"/version"),
			zap.Stringer("remote-member-id", m.ID),
			zap.Error(err),
		)
	}
	return peerapi.Versions{}, err
}

// askDowngrade asks the other members whether a downgrade is enabled. The read is linearizable, so the
// first response is enough. If no member responds, the result is false.
func (s *starter) askDowngrade(ctx context.Context, ms []membership.Member, own base.MemberID) bool {
	for _, m := range ms {
		if m.ID == own {
			continue
		}
		for _, u := range m.PeerURLs {
			asking, cancel := withTimeout(ctx, s.Clock, s.cfg.Raft.RequestTimeout())
			enabled, err := s.Peers.DowngradeEnabled(asking, u)
			cancel()
			if err == nil {
				return enabled
			}
			s.Logger.Warn("failed to get downgrade enabled status", zap.Stringer("remote-member-id", m.ID), zap.Error(err))
		}
	}
	return false
}
