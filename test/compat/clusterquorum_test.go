package compat

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestClusterQuorum stops the leaders of both clusters, then a majority, and starts the members
// again.
func TestClusterQuorum(t *testing.T) {
	t.Parallel()
	p := newPair(t, clusterSettings{names: []string{"m1", "m2", "m3"}})
	p.lead(t, "m3", "m1", "m2", "m3")
	p.same(t, question{at: "m1", m: rpcGrant, request: equally(&pb.LeaseGrantRequest{ID: 70, TTL: 1000})})
	leases(t, p, 100, "m1", "m2", "m3")
	for _, at := range []string{"m1", "m3"} {
		p.samePages(t, at)
		p.sameSeries(t, at)
		p.allSame(t, harmless(at))
	}
	streams := openStreams(t, p, "m1")
	p.must(t, func(c *cluster) error {
		c.node("m2").kill()
		c.node("m3").kill()
		return waitFor("no leader", func() bool { return c.leader("m1") == "" })
	})
	lost := make(chan struct{})
	go func() {
		defer close(lost)
		streams.lost(t, p)
	}()
	noQuorum(t, p, "m1")
	<-lost
	p.must(t, func(c *cluster) error {
		if err := c.again(t, "m2", readyLine); err != nil {
			return err
		}
		return waitFor("there is a leader", func() bool { return c.leader("m1") != "" && c.leader("m2") != "" })
	})
	p.same(t, question{at: "m1", m: rpcMemberList, request: listLinear, note: "with a quorum again"})
	streams.found(t, p, "m1")
	leases(t, p, 200, "m1", "m2")
	p.sameLines(
		t,
		"m1",
		"waiting for ReadIndex response took too long, retrying",
		"timed out waiting for read index response (local node might have slow network)",
		"/health error",
		"serving /health false; no leader",
		"Health check error",
		"lost leader",
		"peer became inactive (message send to peer failed)",
		"lost TCP streaming connection with remote peer",
		"prober detected unhealthy status",
	)
}

// harmless returns questions that do not change the cluster and do not wait.
func harmless(at string) (out []question) {
	for _, q := range everyCall(at) {
		switch {
		case q.stream && q.m.path == rpcObserve.path:
		case q.m.path == rpcMemberAdd.path, q.m.path == rpcMemberRemove.path, q.m.path == rpcMemberUpdate.path:
		case q.m.path == rpcPut.path, q.m.path == rpcTxn.path, q.m.path == rpcDelete.path, q.m.path == rpcCompact.path:
		case q.m.path == rpcGrant.path, q.m.path == rpcRevoke.path, q.m.path == rpcLock.path, q.m.path == rpcCampaign.path:
		default:
			out = append(out, q)
		}
	}
	return out
}

// noQuorum sends questions to a member that has no leader. Members wait 7 s for a leader. In etcd, a read also
// waits for any earlier read to finish.
func noQuorum(t *testing.T, p *pair, at string) {
	calls := everyCall(at)
	const long = 18 * time.Second
	// Requests with a short timeout go first and on their own, so that immediate responses arrive in time.
	p.allSame(t, asked(calls, func(q *question) { q.limit = 2 * time.Second }))
	all := asked(calls, func(q *question) { q.limit = long })
	all = append(all, asked(everyCall(at), func(q *question) { q.leader, q.limit = true, long })...)
	pages := make(chan struct{})
	go func() {
		defer close(pages)
		p.samePages(t, at)
	}()
	p.allSame(t, all)
	<-pages
	p.sameSeries(t, at)
}
