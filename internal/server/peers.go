package server

import (
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/catchup"
	"keelson/internal/server/generation"
	"keelson/internal/server/hashcheck"
	"keelson/internal/server/health"
	"keelson/internal/server/leasesvc"
	"keelson/internal/server/membersvc"
	"keelson/internal/server/versionsvc"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
)

// Peers are the connections to the other members. Methods without a context are called on the
// apply goroutine and must not block; the others may block until ctx ends. All are called from
// many goroutines.
//
// For the methods that send a request to a member's URL (see peerapi.Client), an *errs.Error is the member's
// response, and any other error means that it did not respond.
type Peers interface {
	catchup.Peers
	generation.Peers
	hashcheck.Peers
	health.Generations
	leader.Peers
	leasesvc.Peers
	membersvc.Peers
	versionsvc.Peers
}

// isKeelson reports whether a member is known to run Keelson. Only Keelson announces its own snapshot
// format when it connects.
func (s *Server) isKeelson(id base.MemberID) bool {
	return id == s.cfg.MemberID || s.peers.SnapshotFormat(id) == transfer.FormatRecords
}

// noPeers are the Peers of a member that runs alone.
type noPeers struct{}

var errNoTransport = errors.New("this member has no way to reach others")

func (noPeers) AddPeer(base.MemberID, []string)              {}
func (noPeers) UpdatePeer(base.MemberID, []string)           {}
func (noPeers) RemovePeer(base.MemberID)                     {}
func (noPeers) SetPeers(map[base.MemberID][]string)          {}
func (noPeers) ActiveSince(base.MemberID) (time.Time, bool)  { return time.Time{}, false }
func (noPeers) SnapshotFormat(base.MemberID) string          { return "" }
func (noPeers) OtherGeneration(base.MemberID) (string, bool) { return "", false }
func (noPeers) OwnGeneration() (string, string)              { return "", "" }
func (noPeers) SendSnapshot(context.Context, *pb.Message, string, func(io.Writer) error) error {
	return errNoTransport
}
func (noPeers) Version(context.Context, string) (peerapi.Versions, error) {
	return peerapi.Versions{}, errNoTransport
}
func (noPeers) Promote(context.Context, string, base.MemberID, string) ([]membership.Member, error) {
	return nil, errNoTransport
}
func (noPeers) RenewLease(context.Context, string, base.LeaseID) (int64, error) {
	return 0, errNoTransport
}
func (noPeers) RenewLeases(context.Context, string, []base.LeaseID) ([]int64, error) {
	return nil, errNoTransport
}
func (noPeers) LeaseTimeToLive(context.Context, string, base.LeaseID, bool) (peerapi.LeaseTTLReply, error) {
	return peerapi.LeaseTTLReply{}, errNoTransport
}
func (noPeers) HashKV(context.Context, string, base.ClusterID, int64) (peerapi.HashKVReply, error) {
	return peerapi.HashKVReply{}, errNoTransport
}

func (noPeers) Generation(context.Context, string) (peerapi.GenerationReply, error) {
	return peerapi.GenerationReply{}, errNoTransport
}

func (noPeers) Digests(context.Context, string, base.ClusterID) (peerapi.DigestReply, error) {
	return peerapi.DigestReply{}, errNoTransport
}

// ClusterMetrics are the metrics about other members. They are called from many goroutines.
type ClusterMetrics interface {
	membersvc.Metrics
	versionsvc.Metrics
	SnapshotApplying(underWay bool)
}

// noClusterMetrics does nothing.
type noClusterMetrics struct{}

func (noClusterMetrics) PromoteSucceeded()             {}
func (noClusterMetrics) PromoteFailed(string)          {}
func (noClusterMetrics) ClusterVersion(string, string) {}
func (noClusterMetrics) SnapshotApplying(bool)         {}
