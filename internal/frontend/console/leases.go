package console

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

const (
	maxLeases = 1000
	// parallelCalls is how many calls one request makes at a time.
	parallelCalls = 8
)

type lease struct {
	ID      string      `json:"id"`
	Left    int64       `json:"left"`    // seconds
	Granted int64       `json:"granted"` // seconds
	Keys    int         `json:"keys"`
	First   []listedKey `json:"first"`
}

func leaseID(id int64) string { return fmt.Sprintf("%016x", id) }

// leases returns the leases that expire first.
func leases(ctx context.Context, x *call, q struct{ Limit int }) (any, error) {
	var all *pb.LeaseLeasesResponse
	_, leader, err := x.leader(ctx)
	if err == nil { // only the leader sorts by the remaining time
		all, err = pb.NewLeaseClient(leader).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	}
	client := pb.NewLeaseClient(x.Cluster)
	if err != nil {
		if all, err = client.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}); err != nil {
			return nil, err
		}
	}
	rows := make([]lease, min(len(all.Leases), max(q.Limit, 1), maxLeases))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(parallelCalls)
	for i := range rows {
		calls.Go(x.guarded(func() error {
			l, err := client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: all.Leases[i].ID, Keys: true})
			if err != nil {
				return err
			}
			rows[i] = lease{leaseID(l.ID), l.TTL, l.GrantedTTL, len(l.Keys), []listedKey{}}
			slices.SortFunc(l.Keys, bytes.Compare)
			for _, key := range l.Keys[:min(len(l.Keys), exampleKeys)] {
				rows[i].First = append(rows[i].First, listed(key))
			}
			return nil
		}))
	}
	if err := calls.Wait(); err != nil {
		return nil, err
	}
	alive := slices.DeleteFunc(rows, func(l lease) bool { return l.Left < 0 })
	slices.SortStableFunc(alive, func(a, b lease) int { return cmp.Compare(a.Left, b.Left) })
	return map[string]any{"count": len(all.Leases) - (len(rows) - len(alive)), "leases": alive}, nil
}
