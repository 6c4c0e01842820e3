package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/caller"
	"keelson/internal/server/leasesvc"
	"keelson/internal/state/membership"
)

// Local returns the handler for requests from other members.
func (s *Server) Local() peerapi.Local { return local{s.Leases, s} }

type local struct {
	*leasesvc.Manager
	s *Server
}

func (l local) ClusterID() base.ClusterID { return l.s.cfg.ClusterID }

func (l local) Context() context.Context { return l.s.Life().Context() }

func (l local) Members() []membership.Member { return l.s.cfg.Machine.Members.All() }

func (l local) Versions() (server, cluster, storage string) { return l.s.Versions.All() }

func (l local) PromoteMember(ctx context.Context, id uint64, token string) ([]membership.Member, error) {
	return l.s.Cluster.Promote(caller.WithToken(ctx, token), base.MemberID(id))
}

func (l local) HashKV(ctx context.Context, rev int64) (peerapi.HashKVReply, error) {
	r, err := l.s.Maintenance.HashKVForPeer(ctx, &pb.HashKVRequest{Revision: rev})
	if err != nil {
		return peerapi.HashKVReply{}, err
	}
	return peerapi.HashKVReply{
		Revision: r.Header.Revision, Hash: r.Hash, CompactRevision: r.CompactRevision, HashRevision: r.HashRevision,
	}, nil
}

func (l local) Record(rev base.Revision) ([]byte, error) {
	v := l.s.kv.View()
	defer v.Release()
	return v.StoredRecord(rev)
}

func (l local) Digests(ctx context.Context) (peerapi.DigestReply, error) {
	return l.s.HashCheck.Digests(ctx)
}

// DowngradeEnabled reports whether a downgrade is enabled. New members ask this because the result
// determines which versions may join.
func (l local) DowngradeEnabled(ctx context.Context) (bool, error) {
	return l.s.Versions.IsDowngrading(ctx)
}
