package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
)

// clusterService implements etcdserverpb.Cluster. It presents the proxies as the members, so that
// clients that sync their endpoints stay connected to the proxies.
type clusterService struct {
	pb.UnsafeClusterServer
	direct    pb.ClusterClient
	advertise string // if empty, MemberList returns the real members
	hostname  string
	// registered tracks the proxies under the resolver prefix. It is nil if no prefix is set.
	registered *registry
}

// MemberAdd forwards the request.
func (s *clusterService) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	return s.direct.MemberAdd(forCluster(ctx), r)
}

// MemberRemove forwards the request.
func (s *clusterService) MemberRemove(
	ctx context.Context,
	r *pb.MemberRemoveRequest,
) (*pb.MemberRemoveResponse, error) {
	return s.direct.MemberRemove(forCluster(ctx), r)
}

// MemberUpdate forwards the request.
func (s *clusterService) MemberUpdate(
	ctx context.Context,
	r *pb.MemberUpdateRequest,
) (*pb.MemberUpdateResponse, error) {
	return s.direct.MemberUpdate(forCluster(ctx), r)
}

// MemberPromote is not implemented, as in etcd.
func (s *clusterService) MemberPromote(context.Context, *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	return nil, errors.New("not implemented")
}

// MemberList returns the registered proxies, or just this proxy if none are registered. If the proxy
// advertises no address, it returns the cluster's members.
func (s *clusterService) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if s.advertise == "" {
		return s.direct.MemberList(forCluster(ctx), r)
	}
	if s.registered != nil {
		members := s.registered.members()
		if len(members) > 0 {
			return &pb.MemberListResponse{Members: members}, nil
		}
	}
	return &pb.MemberListResponse{Members: []*pb.Member{{Name: s.hostname, ClientURLs: []string{s.advertise}}}}, nil
}

// registry registers this proxy under a prefix and watches for others.
type registry struct {
	client   *clientv3.Client
	manager  endpoints.Manager
	prefix   string
	address  string
	hostname string
	ttl      int // seconds
	sys      System
	lg       *zap.Logger

	mu struct {
		sync.Mutex
		known map[string]endpoints.Endpoint
	}
}

// registryPause is the delay between attempts to register or to watch the registrations.
const registryPause = time.Second

func newRegistry(c *clientv3.Client, o proxyOptions, hostname string, sys System, lg *zap.Logger) (*registry, error) {
	m, err := endpoints.NewManager(c, o.resolverPrefix)
	if err != nil {
		return nil, err
	}
	r := &registry{
		client:   c,
		manager:  m,
		prefix:   o.resolverPrefix,
		address:  o.advertise,
		hostname: hostname,
		ttl:      o.resolverTTL,
		sys:      sys,
		lg:       lg,
	}
	r.mu.known = map[string]endpoints.Endpoint{}
	return r, nil
}

// described is the registration of a proxy.
type described struct {
	Name string `json:"name"`
}

// members returns the registered proxies. It skips other keys under the prefix, so that one stray
// write cannot break MemberList for every client.
func (r *registry) members() []*pb.Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	var members []*pb.Member
	for _, key := range slices.Sorted(maps.Keys(r.mu.known)) {
		e := r.mu.known[key]
		var d described
		err := json.Unmarshal([]byte(fmt.Sprint(e.Metadata)), &d)
		if err != nil || e.Addr == "" {
			continue
		}
		members = append(members, &pb.Member{Name: d.Name, ClientURLs: []string{e.Addr}})
	}
	return members
}

// follow keeps r.mu.known up to date until ctx is done.
func (r *registry) follow(ctx context.Context) {
	for {
		updates, err := r.manager.NewWatchChannel(ctx)
		if err != nil {
			r.lg.Warn("failed to establish endpoint watch", zap.String("prefix", r.prefix), zap.Error(err))
		} else {
			// A new channel starts with the full list, and does not report what was deleted meanwhile.
			r.mu.Lock()
			clear(r.mu.known)
			r.mu.Unlock()
			for all := range updates {
				r.update(all)
			}
		}
		if !sleep(ctx, r.sys.Clock, registryPause) {
			return
		}
	}
}

func (r *registry) update(all []*endpoints.Update) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range all {
		if u.Op == endpoints.Add {
			r.mu.known[u.Key] = u.Endpoint
		} else {
			delete(r.mu.known, u.Key)
		}
	}
}

// keepRegistered registers the proxy with a lease and renews it until ctx ends.
func (r *registry) keepRegistered(ctx context.Context) {
	for {
		session, err := r.register(ctx)
		if err != nil {
			r.lg.Warn("failed to create a session", zap.Error(err))
		} else {
			select {
			case <-ctx.Done():
				return // the lease expires
			case <-session.Done():
				r.lg.Warn("session expired; possible network partition or server restart")
				r.lg.Warn("creating a new session to rejoin")
			}
		}
		if !sleep(ctx, r.sys.Clock, registryPause) {
			return
		}
	}
}

func (r *registry) register(ctx context.Context) (*concurrency.Session, error) {
	session, err := concurrency.NewSession(r.client, concurrency.WithTTL(r.ttl), concurrency.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	about, err := json.Marshal(described{r.hostname})
	if err == nil {
		err = r.manager.AddEndpoint(
			ctx,
			r.prefix+"/"+r.address,
			endpoints.Endpoint{Addr: r.address, Metadata: string(about)},
			clientv3.WithLease(session.Lease()),
		)
	}
	if err != nil {
		return nil, errors.Join(err, session.Close())
	}
	r.lg.Info("registered session with lease", zap.String("addr", r.address), zap.Int("lease-ttl", r.ttl))
	return session, nil
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, c clock.Clock, d time.Duration) bool {
	t := c.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C():
		return true
	case <-ctx.Done():
		return false
	}
}
