package compat

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

var (
	rpcMemberRemove  = rpc[pb.MemberRemoveRequest, pb.MemberRemoveResponse]("/etcdserverpb.Cluster/MemberRemove")
	rpcMemberUpdate  = rpc[pb.MemberUpdateRequest, pb.MemberUpdateResponse]("/etcdserverpb.Cluster/MemberUpdate")
	rpcMemberPromote = rpc[pb.MemberPromoteRequest, pb.MemberPromoteResponse]("/etcdserverpb.Cluster/MemberPromote")
)

// healthInterval is how long a member must be connected to the others before it accepts changes of
// the membership.
const healthInterval = 5 * time.Second

func add(learner bool, urls ...string) func(*cluster) proto.Message {
	return equally(&pb.MemberAddRequest{PeerURLs: urls, IsLearner: learner})
}

// addAt returns a request that adds a member with the address of a node.
func addAt(learner bool, name string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message {
		return &pb.MemberAddRequest{PeerURLs: []string{c.node(name).peerURL}, IsLearner: learner}
	}
}

func remove(name string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message { return &pb.MemberRemoveRequest{ID: c.id(name)} }
}

func promote(name string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message { return &pb.MemberPromoteRequest{ID: c.id(name)} }
}

func moveTo(name string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message { return &pb.MoveLeaderRequest{TargetID: c.id(name)} }
}

func updateTo(name string, urls ...string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message { return &pb.MemberUpdateRequest{ID: c.id(name), PeerURLs: urls} }
}

// updateToPlaceOf returns a request that gives a member the address of another node.
func updateToPlaceOf(name, of string) func(*cluster) proto.Message {
	return func(c *cluster) proto.Message {
		return &pb.MemberUpdateRequest{ID: c.id(name), PeerURLs: []string{c.node(of).peerURL}}
	}
}

var (
	listLocal  = equally(&pb.MemberListRequest{})
	listLinear = equally(&pb.MemberListRequest{Linearizable: true})
	statusOf   = equally(&pb.StatusRequest{})
)

// TestClusterMembers changes the membership of both clusters in every way.
func TestClusterMembers(t *testing.T) {
	t.Parallel()
	p := newPair(t, clusterSettings{names: []string{"m1", "m2", "m3"}, heartbeatMillis: 200})
	started := time.Now()
	p.lead(t, "m1", "m1", "m2", "m3")
	for _, c := range p.sides {
		for _, name := range []string{"new", "other"} {
			c.place(t, name)
		}
	}
	for _, at := range []string{"m1", "m2", "m3"} {
		p.same(t, question{at: at, m: rpcStatus, request: statusOf})
		p.same(t, question{at: at, m: rpcMemberList, request: listLocal})
		p.same(t, question{at: at, m: rpcMemberList, request: listLinear})
	}
	badURLs(t, p)
	unknownMembers(t, p)
	<-time.After(time.Until(started.Add(healthInterval + time.Second)))
	goodURLs(t, p)
	unhealthy(t, p)
	<-time.After(healthInterval + time.Second)
	learner(t, p)
	<-time.After(healthInterval + time.Second) // after this, the promoted member also counts as healthy
	notEnoughStarted(t, p)
	removals(t, p)
}

// badURLs adds members with invalid URLs. They are rejected before all other checks.
func badURLs(t *testing.T, p *pair) {
	for _, urls := range [][]string{
		nil, {""}, {" "}, {"127.0.0.1:1"}, {"http://127.0.0.1"}, {"http://127.0.0.1:1/path"}, {"http://127.0.0.1:1/"},
		{"ftp://127.0.0.1:1"}, {"HTTP//x"}, {"http://[::1"}, {"%zz"}, {"http://127.0.0.1:abc"}, {"http://127.0.0.1:1", "bad"},
		{"http:///path"}, {"http://"}, {"http://user@127.0.0.1:1/x"},
		{"http://127.0.0.1:1\x7f"}, {"\xff"}, {"https://x"}, {"http://::1:1"}, {"http://127.0.0.1:1 /"},
	} {
		for _, learner := range []bool{false, true} {
			for _, at := range []string{"m1", "m2"} {
				p.same(t, question{at: at, m: rpcMemberAdd, request: add(learner, urls...)})
			}
		}
	}
}

// unknownMembers makes calls for members that do not exist, or for which the call is not allowed.
func unknownMembers(t *testing.T, p *pair) {
	for _, at := range []string{"m1", "m2"} {
		for _, name := range []string{"nobody", "zero"} {
			p.same(t, question{at: at, m: rpcMemberRemove, request: remove(name)})
			p.same(t, question{at: at, m: rpcMemberPromote, request: promote(name)})
			p.same(t, question{at: at, m: rpcMemberUpdate, request: updateTo(name, "http://127.0.0.1:1")})
			p.same(t, question{at: at, m: rpcMoveLeader, request: moveTo(name)})
		}
		p.same(t, question{at: at, m: rpcMemberPromote, request: promote("m3")})
		p.same(t, question{at: at, m: rpcMemberUpdate, request: updateToPlaceOf("m3", "m2")})
		p.same(t, question{at: at, m: rpcMemberUpdate, request: updateToPlaceOf("m3", "m3")})
		p.same(t, question{at: at, m: rpcMemberUpdate, request: updateToPlaceOf("nobody", "m2")})
	}
	p.same(t, question{at: "m1", m: rpcMoveLeader, request: moveTo("m1")})
	p.same(t, question{at: "m2", m: rpcMoveLeader, request: moveTo("m1")})
	p.same(t, question{at: "m2", m: rpcMoveLeader, request: moveTo("m2")})
}

// goodURLs adds members with unusual but valid URLs.
func goodURLs(t *testing.T, p *pair) {
	for _, urls := range [][]string{
		{" http://127.0.0.1:1 "}, {"http://127.0.0.1:99999"}, {"unix://a"}, {"unixs://a:1"}, {"https://x:1"}, {"http://:1"},
		{"HTTP://x:1"}, {"http://user@x:1"}, {"http://x:1?query"}, {"http://x:1#fragment"}, {"http://b:1", "http://a:1"},
		{"http://a:1", "http://a:1"}, {"http://[::1]:1"}, {"http://x:"}, {"unix://a/b"}, {"unix:///a/b"},
	} {
		added := p.same(t, question{at: "m2", m: rpcMemberAdd, request: add(true, urls...)})
		p.must(t, func(c *cluster) error {
			if m, ok := added[p.side(c)].(*pb.MemberAddResponse); ok {
				c.setID("strange", m.Member.ID)
			}
			return nil
		})
		p.same(t, question{at: "m1", m: rpcMemberList, request: listLinear})
		// An invalid URL would make all etcd members exit (row C7 of docs/reference/compat.md).
		p.same(
			t,
			question{at: "m1", m: rpcMemberUpdate, request: updateTo("strange", "http://y:1", "http://x:1", "http://y:1")},
		)
		p.same(t, question{at: "m1", m: rpcMemberRemove, request: remove("strange")})
	}
}

// unhealthy sends membership changes to a member that started less than healthInterval ago.
func unhealthy(t *testing.T, p *pair) {
	p.must(t, func(c *cluster) error { return c.node("m3").stop() })
	started := time.Now()
	p.must(t, func(c *cluster) error { return c.again(t, "m3", readyLine) })
	p.allSame(t, []question{
		{at: "m3", m: rpcMemberAdd, request: add(false, "http://127.0.0.1:1")},
		{at: "m3", m: rpcMemberAdd, request: addAt(false, "m1")},
		{at: "m3", m: rpcMemberAdd, request: add(true, "http://127.0.0.1:1")},
		{at: "m3", m: rpcMemberAdd, request: add(false, "bad")},
		{at: "m3", m: rpcMemberRemove, request: remove("m2")},
		{at: "m3", m: rpcMemberRemove, request: remove("m3")},
		{at: "m3", m: rpcMemberRemove, request: remove("nobody")},
	})
	if since := time.Since(started); since > healthInterval {
		t.Logf("the start took %v; whether the members are healthy by then is random", since)
	}
	// Send the changes sequentially, because etcd ignores a change while another is in progress (row C6).
	for _, q := range []question{
		{at: "m3", m: rpcMemberUpdate, request: updateToPlaceOf("m3", "m2")},
		{at: "m3", m: rpcMemberPromote, request: promote("m2")},
		{at: "m3", m: rpcMoveLeader, request: moveTo("m3")},
	} {
		p.same(t, q)
	}
}

// learner adds a learner, and makes all calls that concern it.
func learner(t *testing.T, p *pair) {
	p.learnAdded(t, "new", p.same(t, question{at: "m2", m: rpcMemberAdd, request: addAt(true, "new")}))
	for _, at := range []string{"m1", "m2"} {
		p.same(t, question{at: at, m: rpcMemberPromote, request: promote("new"), note: "not started"})
		p.same(t, question{at: at, m: rpcMemberAdd, request: addAt(true, "other"), note: "second learner"})
		p.same(t, question{at: at, m: rpcMemberAdd, request: addAt(true, "new"), note: "second learner with the same URL"})
		p.same(t, question{at: at, m: rpcMemberAdd, request: addAt(false, "m2"), note: "URL of a voter"})
		p.same(t, question{at: at, m: rpcMoveLeader, request: moveTo("new")})
		p.same(t, question{at: at, m: rpcMemberList, request: listLinear})
	}
	p.must(t, func(c *cluster) error {
		initial := "new=" + c.node("new").peerURL
		for _, name := range c.settings.names {
			initial += "," + name + "=" + c.node(name).peerURL
		}
		return c.start(t, "new", readyLine, "existing", initial)
	})
	askLearner(t, p, "new")
	p.must(t, func(c *cluster) error {
		return waitFor("the learner follows", func() bool {
			_, err := ask[pb.MemberPromoteResponse](c, "m2", rpcMemberPromote, &pb.MemberPromoteRequest{ID: c.id("new")})
			return err == nil
		})
	})
	p.same(t, question{at: "m2", m: rpcMemberList, request: listLinear, note: "after the promotion"})
	p.same(t, question{at: "m2", m: rpcMemberPromote, request: promote("new"), note: "again"})
	p.must(t, func(c *cluster) error {
		return waitFor("the learner applies its promotion", func() bool {
			_, err := ask[pb.MemberListResponse](c, "new", rpcMemberList, &pb.MemberListRequest{Linearizable: true})
			return err == nil
		})
	})
	p.same(t, question{at: "new", m: rpcStatus, request: statusOf, note: "after the promotion"})
	p.same(t, question{at: "m1", m: rpcMoveLeader, request: moveTo("new")})
	p.lead(t, "m1", "m1", "m2", "m3", "new")
}

// notEnoughStarted keeps adding members without starting them, until the cluster rejects further additions.
func notEnoughStarted(t *testing.T, p *pair) {
	for _, name := range []string{"a", "b", "c", "d"} {
		responses := p.same(
			t,
			question{at: "m1", m: rpcMemberAdd, request: add(false, "http://"+name+":1"), note: "not started"},
		)
		for i, response := range responses {
			if m, ok := response.(*pb.MemberAddResponse); ok {
				p.sides[i].setID(name, m.Member.ID)
			}
		}
	}
	p.same(
		t,
		question{at: "m2", m: rpcMemberAdd, request: addAt(false, "m1"), note: "a duplicate, but too few are started"},
	)
	p.same(t, question{at: "m1", m: rpcMemberRemove, request: remove("m2"), note: "too few are started"})
	p.same(t, question{at: "m1", m: rpcMemberRemove, request: remove("nobody"), note: "too few are started"})
	p.same(t, question{at: "m1", m: rpcMemberList, request: listLinear})
	for _, name := range []string{"c", "b", "a", "a", "d"} {
		p.same(t, question{at: "m2", m: rpcMemberRemove, request: remove(name), note: name})
	}
	p.same(t, question{at: "m2", m: rpcMemberUpdate, request: updateTo("a", "http://127.0.0.1:1"), note: "removed"})
	p.same(t, question{at: "m2", m: rpcMemberPromote, request: promote("a"), note: "removed"})
	p.same(t, question{at: "m1", m: rpcMemberPromote, request: promote("a"), note: "removed"})
	p.same(t, question{at: "m1", m: rpcMoveLeader, request: moveTo("a"), note: "removed"})
}
