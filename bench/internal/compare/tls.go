package compare

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/bench/internal/lean"
)

// tlsStage has three members with mutual TLS on all ports, as most clusters do. Its workloads use clientv3,
// because the lean client does not speak TLS.
func tlsStage(o *options) stage {
	n := pick(o.clients > 0, o.clients, 100)
	return stage{name: "tls", members: 3, tls: true, works: []work{{
		name: fmt.Sprintf("keepalive-follower-%d-streams", n), per: "renewal", oneClient: true,
		goals: []goal{{of: cpu, bound: 1. / 3}},
		run:   keepAlivesAtFollower(n),
	}}}
}

// keepAlivesAtFollower renews leases through a follower. Every client has its own lease and stream, and
// waits for each response before it sends the next renewal.
func keepAlivesAtFollower(streams int) func(ctx context.Context, s *system) (turn, error) {
	return func(ctx context.Context, s *system) (turn, error) {
		ctx, cancel := context.WithTimeout(ctx, s.o.duration+stuckLimit)
		defer cancel()
		leader, _, err := s.cluster.Leader(ctx)
		if err != nil {
			return nil, err
		}
		follower := s.cluster.Members[s.cluster.Others(leader)[0]]
		var all clients
		defer func() { all.close() }()
		for range min(s.o.conns, streams) {
			c, err := follower.Dial()
			if err != nil {
				return nil, err
			}
			all = append(all, c)
		}
		ids := make([]int64, streams)
		for i := range ids {
			// The grants also complete the TLS handshakes before the measurement begins.
			granted, err := pb.NewLeaseClient(all[i%len(all)].ActiveConnection()).
				LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
			if err != nil {
				return nil, err
			}
			ids[i] = granted.ID
		}
		m := &meter{s: s}
		l := s.closed(streams)
		l.Streams, l.Check, l.Edge = true, checkRenewed, m.edge
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			return keepAliveMethod, 0, appendInt(b, 1, ids[client]), true
		}
		res, err := (&closedRun{Closed: l}).run(ctx, all)
		if err != nil {
			return nil, err
		}
		return m.requests(res)
	}
}

// checkRenewed checks that the TTL of a LeaseKeepAliveResponse (field 3) is not 0.
func checkRenewed(_, _ int, b []byte) error {
	alive := false
	err := fields(b, func(field int, v uint64, _ []byte) error {
		alive = alive || field == 3 && v > 0
		return nil
	})
	if err == nil && !alive {
		err = errors.New("the lease is gone")
	}
	return err
}
