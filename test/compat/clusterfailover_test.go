package compat

import (
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestClusterFailover kills the leader and transfers leadership while the followers are under load.
// Which requests fail is a matter of chance, so the test compares the sets of possible errors.
func TestClusterFailover(t *testing.T) {
	t.Parallel()
	p := newPair(t, clusterSettings{names: []string{"m1", "m2", "m3"}})
	p.lead(t, "m3", "m1", "m2", "m3")
	p.same(t, question{at: "m1", m: rpcGrant, request: equally(&pb.LeaseGrantRequest{ID: 70, TTL: 1000})})
	watch := p.open(t, question{at: "m1", m: rpcWatch, request: equally(watchOf("other")), leader: true, stream: true})
	keep := p.open(
		t,
		question{at: "m1", m: rpcKeepAlive, request: equally(&pb.LeaseKeepAliveRequest{ID: 70}), leader: true, stream: true},
	)
	watch.next(t, p, "first")
	keep.next(t, p, "first")

	p.must(t, func(c *cluster) error {
		errs := c.underLoad("m1", func() {
			c.node("m3").kill()
			waitFor("another one leads", func() bool { l := c.leader("m1"); return l == "m1" || l == "m2" })
		})
		return c.onlyKnown(errs)
	})
	keep.send(t, p, equally(&pb.LeaseKeepAliveRequest{ID: 70}))
	keep.alive(t, p)
	p.must(t, func(c *cluster) error {
		_, err := ask[pb.PutResponse](c, "m2", rpcPut, &pb.PutRequest{Key: []byte("other"), Value: []byte("v")})
		return err
	})
	watch.alive(t, p)
	for _, at := range []string{"m1", "m2"} {
		// The revision depends on how many writes got through.
		p.must(t, func(c *cluster) error {
			out, err := ask[pb.LeaseTimeToLiveResponse](c, at, rpcTimeToLive, &pb.LeaseTimeToLiveRequest{ID: 70})
			if err == nil && (out.GrantedTTL != 1000 || out.TTL < 900) {
				err = fmt.Errorf("lease %v", out)
			}
			return err
		})
	}
}

// underLoad sends many kinds of requests to a member while the given function runs. It returns the set of
// errors seen.
func (c *cluster) underLoad(at string, happens func()) map[string]bool {
	done := make(chan struct{})
	var mu sync.Mutex
	seen := map[string]bool{}
	var all sync.WaitGroup
	for _, q := range []one{
		{rpcPut, &pb.PutRequest{Key: []byte("put")}},
		{rpcRange, &pb.RangeRequest{Key: []byte("put")}},
		{rpcRange, &pb.RangeRequest{Key: []byte("put"), Serializable: true}},
		{rpcTxn, &pb.TxnRequest{Success: []*pb.RequestOp{putOf("txn")}}},
		{rpcTimeToLive, &pb.LeaseTimeToLiveRequest{ID: 70}},
		{rpcMemberList, &pb.MemberListRequest{Linearizable: true}},
		{rpcAlarm, &pb.AlarmRequest{}},
	} {
		all.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Millisecond):
				}
				_, err := c.send(question{at: at, m: q.m, request: equally(q.request)})
				if err != nil {
					mu.Lock()
					seen[errorText(err)] = true
					mu.Unlock()
				}
			}
		})
	}
	happens()
	close(done)
	all.Wait()
	return seen
}

// onlyKnown checks that every error seen is one that etcd also returns when it loses its leader.
func (c *cluster) onlyKnown(seen map[string]bool) error {
	for text := range seen {
		switch text {
		case errorText(status.Error(codes.Unavailable, "etcdserver: leader changed")),
			errorText(status.Error(codes.Unavailable, "etcdserver: request timed out")),
			errorText(status.Error(codes.Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")),
			errorText(status.Error(codes.Unavailable, "etcdserver: request timed out, possibly due to connection lost")),
			errorText(status.Error(codes.Unavailable, "etcdserver: no leader")):
		default:
			return fmt.Errorf("a follower said %q when the leader was killed", text)
		}
	}
	return nil
}
