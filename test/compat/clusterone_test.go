package compat

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func downgrade(action pb.DowngradeRequest_DowngradeAction, version string) func(*cluster) proto.Message {
	return equally(&pb.DowngradeRequest{Action: action, Version: version})
}

// TestClusterOfOne compares the membership RPCs on single-member clusters.
func TestClusterOfOne(t *testing.T) {
	t.Parallel()
	p := newPair(t, clusterSettings{names: []string{"m1"}})
	ask := func(m method, request func(*cluster) proto.Message, note string) {
		t.Helper()
		p.same(t, question{at: "m1", m: m, request: request, note: note})
	}
	p.must(t, func(c *cluster) error {
		c.place(t, "new")
		return storageIs(c, "m1", "3.7.0")
	})
	ask(rpcMemberRemove, remove("m1"), "the only one")
	ask(rpcMemberPromote, promote("m1"), "the only one")
	ask(rpcMoveLeader, moveTo("m1"), "the only one")
	ask(rpcMemberUpdate, updateToPlaceOf("m1", "m1"), "as it is")
	ask(rpcMemberAdd, addAt(true, "m1"), "its own address")
	p.learnAdded(t, "new", p.same(t, question{at: "m1", m: rpcMemberAdd, request: addAt(true, "new")}))
	ask(rpcMemberRemove, remove("m1"), "the only voter")
	ask(rpcMemberPromote, promote("new"), "not started")
	ask(rpcMoveLeader, moveTo("new"), "a learner")
	ask(rpcMemberRemove, remove("new"), "a learner")
	ask(rpcMemberPromote, promote("new"), "removed")
	downgrades(t, p)
	p.samePages(t, "m1")
	p.sameSeries(t, "m1")
}

// storageIs waits until a member reports the given storage version.
func storageIs(c *cluster, at, version string) error {
	return waitFor("storage version "+version, func() bool {
		out, err := ask[pb.StatusResponse](c, at, rpcStatus, &pb.StatusRequest{})
		return err == nil && out.StorageVersion == version
	})
}

// downgrades enables a downgrade and cancels it, with all other calls in between.
func downgrades(t *testing.T, p *pair) {
	const validate, enable, cancel = pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE, pb.DowngradeRequest_CANCEL
	versions := []string{
		"",
		"x",
		"3",
		"3.",
		"3.6.",
		"3.6.0.1",
		"3.6.x",
		"v3.6",
		" 3.6",
		"3.6 ",
		"-3.6",
		"+3.6",
		"03.6",
		"3.06",
		"3.6-rc.1",
		"3.6.1-rc.1",
		"3.6.1+build",
		"3.5",
		"3.5.9",
		"3.7",
		"3.7.0",
		"3.7.1",
		"3.8",
		"4.0",
		"2.6",
		"0.0",
		"3.99999999999999999999",
		"3.6",
	}
	everything := func(state string) {
		t.Helper()
		for _, version := range versions {
			valid := p.same(
				t,
				question{at: "m1", m: rpcDowngrade, request: downgrade(validate, version), note: state + " validate " + version},
			)
			if valid[0] == nil { // a valid target would start a downgrade; 3.6 has several spellings
				p.same(
					t,
					question{at: "m1", m: rpcDowngrade, request: downgrade(enable, version), note: state + " enable " + version},
				)
			}
		}
		p.same(t, question{at: "m1", m: rpcDowngrade, request: downgrade(9, "3.6"), note: state + " unknown action"})
		p.same(t, question{at: "m1", m: rpcStatus, request: statusOf, note: state})
	}
	everything("none")
	p.same(t, question{at: "m1", m: rpcDowngrade, request: downgrade(cancel, "x"), note: "cancel none"})
	p.same(
		t,
		question{at: "m1", m: rpcDowngrade, request: downgrade(enable, "3.6.4"), note: "enable", changesVersion: true},
	)
	p.must(t, func(c *cluster) error {
		return waitFor("the cluster version goes down", func() bool {
			out, err := ask[pb.StatusResponse](c, "m1", rpcStatus, &pb.StatusRequest{})
			return err == nil && out.StorageVersion == "3.6.0" && c.node("m1").life().logged("The server is ready to downgrade")
		})
	})
	everything("under way")
	p.samePage(t, "m1", "/version", clientPort)
	p.samePage(t, "m1", "/downgrade/enabled", peerPort)
	p.same(t, question{at: "m1", m: rpcDowngrade, request: downgrade(cancel, ""), note: "cancel", changesVersion: true})
	p.samePage(t, "m1", "/downgrade/enabled", peerPort)
	p.must(t, func(c *cluster) error { return storageIs(c, "m1", "3.7.0") })
	p.same(t, question{at: "m1", m: rpcDowngrade, request: downgrade(cancel, ""), note: "cancel again"})
	p.same(t, question{at: "m1", m: rpcStatus, request: statusOf, note: "after the downgrade"})
	p.sameLines(
		t,
		"m1",
		"The server is ready to downgrade",
		"the cluster has been downgraded",
		"updated storage version",
		`"updated cluster version"`,
		`"cluster version is updated"`,
		`"set initial cluster version"`,
		"updating cluster version using v3 API",
		"skipped leadership transfer for single voting member cluster",
	)
}
