package compat

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// askLearner sends every RPC of every service to a learner.
func askLearner(t *testing.T, p *pair, at string) {
	// A new etcd member reports storage version 3.5 until its leader updates it, at most 4 s later:
	// row V1 of docs/reference/compat.md.
	p.must(t, func(c *cluster) error { return storageIs(c, at, "3.7.0") })
	calls := everyCall(at)
	p.allSame(t, calls)
	p.allSame(t, asked(calls, func(q *question) { q.leader = true }))
	p.samePages(t, at)
	p.samePages(t, "m1")
	for _, name := range []string{"m1", "m2", "m3", at} {
		p.sameSeries(t, name)
		p.same(t, question{at: name, m: rpcStatus, request: statusOf})
		p.same(t, question{at: name, m: rpcMemberList, request: listLocal})
	}
	for _, name := range []string{"m1", "m2", "m3"} {
		p.same(t, question{at: name, m: rpcHashKV, request: equally(&pb.HashKVRequest{})})
		for _, alarm := range []*pb.AlarmRequest{
			{Action: pb.AlarmRequest_ACTIVATE, MemberID: 12345, Alarm: pb.AlarmType_NOSPACE},
			{Action: pb.AlarmRequest_ACTIVATE, MemberID: 12345},
			{},
			{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE},
			{},
			{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 12345, Alarm: pb.AlarmType_NOSPACE},
			{},
		} {
			p.same(t, question{at: name, m: rpcAlarm, request: equally(alarm)})
			p.same(t, question{at: name, m: rpcStatus, request: statusOf})
		}
	}
}

// exits waits until a member has exited in both clusters, and compares the exit codes.
func (p *pair) exits(t *testing.T, name, why string) {
	t.Helper()
	var codes [2]int
	p.must(t, func(c *cluster) error {
		life := c.node(name).life()
		codes[p.side(c)] = -1
		return waitFor(name+" ends", func() bool {
			select {
			case <-life.done:
				codes[p.side(c)] = life.cmd.ProcessState.ExitCode()
				return true
			default:
				return false
			}
		})
	})
	t.Logf("%s, %s: exit code %d", name, why, codes[0])
	if codes[0] != codes[1] {
		t.Errorf(
			"%s, %s: exit code %d of etcd, %d of keelson\n%s",
			name,
			why,
			codes[0],
			codes[1],
			p.sides[1].node(name).life().said(),
		)
	}
}

// sameLines checks that each of the given lines was logged either by both clusters or by neither.
func (p *pair) sameLines(t *testing.T, name string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		var has [2]bool
		// One cluster may lag slightly behind the other.
		if waitFor("the same lines", func() bool {
			for i, c := range p.sides {
				has[i] = c.node(name).life().logged(line)
			}
			return has[0] == has[1]
		}) != nil {
			t.Errorf("%s logs %q: etcd %t, keelson %t", name, line, has[0], has[1])
		}
		t.Logf("%s logs %q: %t", name, line, has[0])
	}
}

// removals removes voters until only one is left. This includes removing the leader, and removing the member
// that receives the request.
func removals(t *testing.T, p *pair) {
	p.same(t, question{at: "m1", m: rpcMemberRemove, request: remove("new"), note: "a follower"})
	p.exits(t, "new", "removed")
	// A removed member may never get the entry that removes it. Then its peers reject it.
	p.sameLines(t, "new", `"server error"`, "the member has been permanently removed from the cluster",
		"data-dir used by this member must be removed", `"added member"`, `"promote member"`)
	p.sameLines(t, "m3", `"set cluster version from store"`, `"restarting local member"`)
	p.sameLines(
		t,
		"m1",
		`"removed member"`,
		`"added member"`,
		`"promote member"`,
		`"updated member"`,
		`"applied a configuration change through raft"`,
		`"set initial cluster version"`,
		`"updated cluster version"`,
		`"enabled capabilities for version"`,
		`"peer became active"`,
		`"established TCP streaming connection with remote peer"`,
		`"lost TCP streaming connection with remote peer"`,
		`"published local member to cluster through raft"`,
		`"serving client traffic insecurely; this is strongly discouraged!"`,
	)
	p.must(t, func(c *cluster) error {
		// The member may exit before it starts serving.
		c.again(t, "new", "no line is like this")
		return nil
	})
	p.exits(t, "new", "removed, started with its data")
	p.same(t, question{at: "m1", m: rpcMemberRemove, request: remove("new"), note: "again"})
	p.learnAdded(
		t,
		"late",
		p.same(t, question{at: "m1", m: rpcMemberAdd, request: addAt(true, "new"), note: "the address of a removed member"}),
	)

	p.same(
		t,
		question{at: "m1", m: rpcMemberRemove, request: remove("m1"), note: "the leader, asked itself", removesItself: true},
	)
	p.exits(t, "m1", "removed")
	p.must(t, func(c *cluster) error {
		return waitFor("another one leads", func() bool { return c.leader("m2") == "m2" || c.leader("m2") == "m3" })
	})
	p.lead(t, "m2", "m2", "m3")
	p.same(t, question{at: "m2", m: rpcMemberList, request: listLinear, note: "after the removal of the leader"})
	p.same(
		t,
		question{at: "m3", m: rpcMemberRemove, request: remove("m3"), note: "asked itself, one of two", removesItself: true},
	)
	p.exits(t, "m3", "removed")
	p.same(t, question{at: "m2", m: rpcMemberRemove, request: remove("m2"), note: "the last one"})
	p.same(t, question{at: "m2", m: rpcMemberList, request: listLinear, note: "of one"})
}
