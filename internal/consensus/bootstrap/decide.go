package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// Plan describes how a member without data starts.
type Plan struct {
	MemberID  base.MemberID
	ClusterID base.ClusterID
	// Members are the initial members, including this one, sorted by ID. In a new cluster they
	// become the first log entries, which must be identical on all members. For a joining member
	// they are the cluster's existing members.
	Members []membership.Member
	// FirstRevision is the revision at which the cluster's log begins: 1 in a new cluster, higher in a
	// restored one (even if it has no keys), and 0 if unknown.
	FirstRevision int64
	// Origin describes how the log begins. It is stored in the log's metadata.
	Origin base.Origin
	// Joining means that the log starts empty and comes from the other members.
	Joining bool
	// Discovered means that the members were found through a discovery service.
	Discovered bool
}

// Peers requests data from other members; *peerapi.Client implements it. The url argument is a single
// peer URL. Only one goroutine calls a Peers at a time.
type Peers interface {
	Members(ctx context.Context, url string) ([]membership.Member, base.ClusterID, error)
	Version(ctx context.Context, url string) (peerapi.Versions, error)
	DowngradeEnabled(ctx context.Context, url string) (bool, error)
}

// Deps are the external dependencies.
type Deps struct {
	Peers Peers
	// Generation behaves like peerapi.Client.Generation. If it is nil, a joining member learns the generation later.
	Generation func(ctx context.Context, url string) (peerapi.GenerationReply, error)
	Lookup     config.Lookup // resolves a host name to addresses
	// LookupSRV behaves like net.Resolver.LookupSRV.
	LookupSRV func(ctx context.Context, service, proto, name string) (cname string, records []*net.SRV, err error)
	// OpenRegistry connects to the discovery service. In production it is this package's OpenRegistry.
	OpenRegistry func(config.Discovery, *zap.Logger) (Registry, error)
	Clock        clock.Clock
	Logger       *zap.Logger
}

// These timeouts are the same as etcd's.
const (
	// askNewTimeout limits a request to a member that may not be running yet.
	askNewTimeout = time.Second
	// askExistingTimeout limits a request to a member of a running cluster.
	askExistingTimeout = 10 * time.Second
	// resolveTimeout limits the name resolution for one check. It is generous because name servers
	// may be starting at the same time as the members.
	resolveTimeout = 30 * time.Second
	// resolvePause is the time between two attempts to resolve a name.
	resolvePause = time.Second
)

// Decide determines the initial members. Errors are not worth retrying; they say what to change in
// the configuration. After a *DiscoveryError the discovery token cannot be used again.
func Decide(ctx context.Context, cfg *config.Config, d Deps) (Plan, error) {
	if cfg.Cluster.Unsupported != "" {
		return Plan{}, errors.New(cfg.Cluster.Unsupported)
	}
	s := starter{cfg: cfg, Deps: d}
	initial, err := s.initial(ctx)
	if err != nil {
		return Plan{}, fmt.Errorf("error setting up initial cluster: %w", err)
	}
	if cfg.Cluster.State == config.StateExisting {
		return s.join(ctx, initial)
	}
	return s.bootstrap(ctx, initial)
}

// starter holds the state of one call to Decide.
type starter struct {
	cfg *config.Config
	// firstRevision is Plan.FirstRevision as reported by other members.
	firstRevision int64
	Deps
}

// discovers reports whether a discovery service is used.
func (s *starter) discovers() bool { return len(s.cfg.Discovery.Endpoints) > 0 }

// token returns the token that is part of the member IDs.
func (s *starter) token() string {
	if s.discovers() {
		return s.cfg.Discovery.Token
	}
	return s.cfg.Cluster.Token
}

// initial returns the initial cluster from the configuration or DNS. If a discovery service is used,
// the result contains only this member.
func (s *starter) initial(ctx context.Context) (config.InitialCluster, error) {
	switch {
	case s.discovers():
		return config.InitialCluster{s.cfg.Name: s.cfg.Advertise.Peer}, nil
	case s.cfg.Discovery.SRVDomain != "":
		return s.initialFromSRV(ctx)
	}
	return config.ParseInitialCluster(s.cfg.Cluster.Initial)
}

// bootstrap returns the Plan for a member of a new cluster.
func (s *starter) bootstrap(ctx context.Context, initial config.InitialCluster) (Plan, error) {
	if err := s.hasLocal(initial); err != nil {
		return Plan{}, err
	}
	if err := s.matchAdvertised(ctx, initial); err != nil {
		return Plan{}, err
	}
	if initial.HasDuplicateURL() {
		return Plan{}, fmt.Errorf("initial cluster %s has duplicate url", initial)
	}
	members, err := firstMembers(initial, s.token())
	if err != nil {
		return Plan{}, err
	}
	own := s.ownID(initial)
	if err := s.checkNotRunning(ctx, initial, own, clusterID(members)); err != nil {
		return Plan{}, err
	}
	if s.discovers() {
		if members, err = s.discover(ctx, own, initial); err != nil {
			return Plan{}, err
		}
	}
	return Plan{
		MemberID:      own,
		ClusterID:     clusterID(members),
		Members:       members,
		FirstRevision: 1,
		Origin:        base.Origin{Reason: base.ReasonBootstrap},
		Discovered:    s.discovers(),
	}, nil
}

func (s *starter) hasLocal(initial config.InitialCluster) error {
	if _, ok := initial[s.cfg.Name]; !ok {
		return &errs.Advice{
			Err: fmt.Errorf("couldn't find local name %q in the initial cluster configuration", s.cfg.Name),
			Next: fmt.Sprintf(
				"--name must be one of the names in --initial-cluster: %s",
				strings.Join(slices.Sorted(maps.Keys(initial)), ", "),
			),
		}
	}
	return nil
}

func (s *starter) ownID(initial config.InitialCluster) base.MemberID {
	return membership.NewID(initial[s.cfg.Name].Strings(), s.token(), nil)
}

// checkNotRunning asks the other members whether this member already belongs to a running cluster, and
// returns an error if it does. In a new cluster, normally no member responds.
func (s *starter) checkNotRunning(
	ctx context.Context,
	initial config.InitialCluster,
	own base.MemberID,
	planned base.ClusterID,
) error {
	ms, running, err := s.askMembers(ctx, s.otherURLs(initial), askNewTimeout, zap.NewNop())
	if err != nil {
		return nil
	}
	urls := initial[s.cfg.Name].Strings()
	for _, m := range ms {
		started := len(m.ClientURLs) > 0
		sameURL := slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(urls, u) })
		switch {
		case m.ID == own && started:
			// The member has lost its data and may already have voted, so its ID must not be used again.
			return &errs.Advice{
				Err: fmt.Errorf("member %s has already been bootstrapped", own),
				Cause: fmt.Sprintf(
					"member %s of this running cluster has lost its data directory, or --data-dir has changed",
					s.cfg.Name,
				),
				Next: "correct --data-dir; or remove the member, add it again (etcdctl member remove, member add) " +
					"and start it with --initial-cluster-state=existing",
			}
		case running != planned && !started && sameURL:
			// This member could never join, or would start an empty cluster together with
			// others that have the same wrong configuration.
			return &errs.Advice{
				Err: fmt.Errorf("cluster %s is running and waits for this member, which would bootstrap cluster %s",
					running, planned),
				Next: "if the member was added to it, start it with --initial-cluster-state=existing; " +
					"if its members were restored from a snapshot, restore this one from the same file; " +
					"otherwise give all members the same --initial-cluster and --initial-cluster-token",
			}
		}
	}
	return nil
}
