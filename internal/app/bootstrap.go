package app

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/rafthttp"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
	"keelson/internal/storage/wal"
)

// LookupSRV is the type of net.Resolver.LookupSRV.
type LookupSRV func(ctx context.Context, service, proto, name string) (cname string, records []*net.SRV, err error)

// plan determines the member ID, the cluster ID and the initial membership for a member that has no raft log.
func (rc *recoverer) plan(ctx context.Context) (p bootstrap.Plan, err error) {
	if rc.discovered != nil {
		return *rc.discovered, nil
	}
	rc.withDeps(func(d bootstrap.Deps) { p, err = bootstrap.Decide(ctx, rc.cfg, d) })
	if err == nil && p.Discovered {
		rc.discovered = &p
	}
	return p, err
}

// connect returns a client for peer ports, and the function that closes it.
func (rc *recoverer) connect() (http.RoundTripper, func()) {
	client := rafthttp.New(rafthttp.Config{
		Version: config.Version, Clock: rc.clock, Logger: rc.logger,
		DialTimeout: dialTimeout(rc.cfg), DialContext: rc.dialPeer, TLS: rc.peerTLS,
	})
	return client.RoundTripper(), client.Stop
}

// withDeps calls f with clients for other members and for discovery.
func (rc *recoverer) withDeps(f func(bootstrap.Deps)) {
	client, stop := rc.connect()
	defer stop()
	peers := &peerapi.Client{HTTP: client}
	f(bootstrap.Deps{
		Peers: peers, Generation: peers.Generation,
		Lookup: rc.lookup, LookupSRV: rc.lookupSRV, OpenRegistry: bootstrap.OpenRegistry,
		Clock: rc.clock, Logger: rc.logger,
	})
}

// createLog creates an empty raft log with the member and cluster IDs from r.plan.
func (rc *recoverer) createLog(r *recovered) error {
	if err := rc.keepEtcdOut(); err != nil {
		return err
	}
	r.memberID, r.clusterID = r.plan.MemberID, r.plan.ClusterID
	meta, err := proto.Marshal(
		&pb.Metadata{NodeID: proto.Uint64(uint64(r.memberID)), ClusterID: proto.Uint64(uint64(r.clusterID))},
	)
	if err != nil {
		return err
	}
	r.firstRevision, r.origin = r.plan.FirstRevision, r.plan.Origin
	if meta, err = wal.AppendOrigin(wal.AppendFirstRevision(meta, r.firstRevision), r.origin); err != nil {
		return err
	}
	if r.wal, err = wal.Create(rc.walOptions(r), meta); err != nil {
		return err
	}
	rc.logger.Info("starting local member",
		zap.Stringer("local-member-id", r.memberID), zap.Stringer("cluster-id", r.clusterID))
	return nil
}

// repeatBootstrap repeats a bootstrap that was interrupted before the initial entries were durable, because no
// leader can be elected without them. The new entries are identical to the lost ones.
func (rc *recoverer) repeatBootstrap(ctx context.Context, r *recovered) (err error) {
	if r.plan, err = rc.planBootstrap(ctx); err != nil {
		return err
	}
	if r.plan.MemberID != r.memberID || r.plan.ClusterID != r.clusterID {
		return fmt.Errorf(
			"the raft log in %s is empty and belongs to member %s of cluster %s, "+
				"but the configuration bootstraps member %s of cluster %s: "+
				"start with the original configuration, or empty the data directory",
			r.walDir,
			r.memberID,
			r.clusterID,
			r.plan.MemberID,
			r.plan.ClusterID,
		)
	}
	rc.logger.Warn("the first startup of this member was interrupted; bootstrapping again")
	r.isNew = true
	return nil
}

// repeatJoin repeats a join that was interrupted before anything was received. The raft log does not list the
// other members yet, so it asks for them again. If no member responds, this member waits for one of them to
// connect.
func (rc *recoverer) repeatJoin(ctx context.Context, r *recovered) {
	plan, err := rc.plan(ctx)
	switch {
	case err != nil:
		rc.logger.Warn(
			"the first startup of this member was interrupted and the member list is unavailable; waiting for peers",
			zap.Error(err),
		)
	case plan.MemberID == r.memberID && plan.ClusterID == r.clusterID:
		rc.logger.Info("the first startup of this member was interrupted; joining again")
		r.plan = plan
	}
}

// forceNewCluster turns a member of a lost cluster into a single-member cluster. Its whole raft log is treated
// as committed, and the other members are removed.
func (rc *recoverer) forceNewCluster(ctx context.Context, r *recovered) error {
	members := r.machine.Members
	forced, err := bootstrap.ForceNewCluster(bootstrap.LoneLog{
		MemberID: r.memberID, HardState: r.replay.HardState, Entries: r.replay.Entries,
		Applied: r.applied, AppliedTerm: r.appliedTerm,
		Members: members.All(), Removed: members.IsRemoved(r.memberID),
	})
	if err != nil {
		return err
	}
	rc.withDeps(func(d bootstrap.Deps) { err = bootstrap.CheckLost(ctx, forced, r.clusterID, d) })
	if err != nil {
		return err
	}
	if err := rc.claimForced(r, forced); err != nil {
		return err
	}
	if err := r.wal.Append(forced.HardState, forced.Appended, true); err != nil {
		return err
	}
	r.replay.HardState, r.replay.Entries = forced.HardState, slices.Concat(forced.Kept, forced.Appended)
	rc.logger.Info(
		"forcing restart member",
		zap.Stringer("local-member-id", r.memberID),
		zap.Stringer("cluster-id", r.clusterID),
		zap.Uint64("commit-index", forced.HardState.GetCommit()),
	)
	return nil
}

// firstPeers returns the configuration changes that start the raft log of every member of a new cluster.
func firstPeers(p bootstrap.Plan) ([]replica.Peer, error) {
	contexts, err := p.FirstContexts()
	if err != nil {
		return nil, err
	}
	first := make([]replica.Peer, len(contexts))
	for i, c := range contexts {
		first[i] = replica.Peer{ID: p.Members[i].ID, Context: c}
	}
	return first, nil
}

// others returns the peer URLs of all members except the member whose ID is own.
func others(all []membership.Member, own base.MemberID) map[base.MemberID][]string {
	urls := map[base.MemberID][]string{}
	for _, m := range all {
		if m.ID != own {
			urls[m.ID] = m.PeerURLs
		}
	}
	return urls
}

// logDiscoveryUsedUp logs advice if err comes from the discovery service, and reports whether it does.
func logDiscoveryUsedUp(lg *zap.Logger, err error) bool {
	var used *bootstrap.DiscoveryError
	if !errors.As(err, &used) {
		return false
	}
	lg.Error("failed to bootstrap; discovery token was already used", zap.Error(err))
	lg.Error("do not reuse discovery token; generate a new one to bootstrap a cluster")
	return true
}
