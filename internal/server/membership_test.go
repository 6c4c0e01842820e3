package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state/membership"
)

func (c *testCluster) addMember(nd *node, urls []string, learner bool) (*pb.MemberAddResponse, error) {
	type resp struct {
		r   *pb.MemberAddResponse
		err error
	}
	got := make(chan resp, 1)
	go func() {
		r, err := nd.Cluster.MemberAdd(context.Background(), &pb.MemberAddRequest{PeerURLs: urls, IsLearner: learner})
		got <- resp{r, err}
	}()
	a := result(c, "MemberAdd", got)
	return a.r, a.err
}

func (c *testCluster) run(what string, f func() error) error {
	c.t.Helper()
	return result(c, what, later(f))
}

// TestMembershipOfThree makes all kinds of membership changes, with requests to the leader and to
// followers.
func TestMembershipOfThree(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.advance(6 * time.Second) // until all were connected long enough
	l := c.leader()
	f := c.others(l)[0]

	for _, urls := range [][]string{
		nil, {""}, {"http://h"}, {"http://h:1/p"}, {"ftp://h:1"}, {"h:1"}, {"http://h:1", "x"},
		slices.Repeat([]string{"http://h:1"}, 1025),
	} {
		if _, err := c.addMember(f, urls, false); !errors.Is(err, errs.ErrMemberBadURLs) {
			t.Errorf("MemberAdd(%q): got error %v, want %v", urls, err, errs.ErrMemberBadURLs)
		}
	}
	if _, err := c.addMember(f, []string{" " + nodeURL(l.id) + " "}, false); !errors.Is(err, errs.ErrPeerURLExist) {
		t.Errorf("MemberAdd with the leader's URL: got error %v, want %v", err, errs.ErrPeerURLExist)
	}
	r, err := c.addMember(f, []string{"http://new:2", "http://new:1"}, true)
	must(t, err)
	if got := r.Member; got.ID == 0 || !got.IsLearner || got.Name != "" ||
		fmt.Sprint(got.PeerURLs) != "[http://new:1 http://new:2]" {
		t.Fatalf("new member = %v, want an unnamed learner with an ID and both peer URLs", got)
	}
	if r.Header.Revision != 0 || r.Header.MemberId != uint64(f.id) || r.Header.RaftTerm == 0 || len(r.Members) != 4 {
		t.Fatalf("got %v, want four members and the follower's header without a revision", r)
	}
	if _, err := c.addMember(l, []string{"http://more:1"}, true); !errors.Is(err, errs.ErrTooManyLearners) {
		t.Errorf("MemberAdd of a second learner: got error %v, want %v", err, errs.ErrTooManyLearners)
	}
	learner := r.Member.ID
	update := func(id uint64, urls ...string) error {
		return c.run("MemberUpdate", func() error {
			_, err := l.Cluster.MemberUpdate(context.Background(), &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
			return err
		})
	}
	if err := update(99, "http://x:1"); !errors.Is(err, errs.ErrMemberNotFound) {
		t.Errorf("MemberUpdate of an unknown member: got error %v, want %v", err, errs.ErrMemberNotFound)
	}
	if err := update(learner, nodeURL(f.id)); !errors.Is(err, errs.ErrPeerURLExist) {
		t.Errorf("MemberUpdate to another member's URL: got error %v, want %v", err, errs.ErrPeerURLExist)
	}
	for _, urls := range [][]string{nil, {"any text"}, {"http://ok:1", ""}} {
		if err := update(learner, urls...); !errors.Is(err, errs.ErrMemberBadURLs) {
			t.Errorf("MemberUpdate(%q): got error %v, want %v", urls, err, errs.ErrMemberBadURLs)
		}
	}
	must(t, update(learner, "http://same:1", "http://same:1"))
	remove := func(id uint64) error {
		return c.run("MemberRemove", func() error {
			_, err := f.Cluster.MemberRemove(context.Background(), &pb.MemberRemoveRequest{ID: id})
			return err
		})
	}
	for _, nd := range c.nodes {
		c.until("the new peer", func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return fmt.Sprint(nd.known[base.MemberID(learner)]) == "[http://same:1 http://same:1]"
		})
	}
	must(t, remove(learner))
	if err := remove(learner); !errors.Is(err, errs.ErrMemberNotFound) {
		t.Errorf("second MemberRemove: got error %v, want %v", err, errs.ErrMemberNotFound)
	}
	if err := update(learner, "http://x:1"); !errors.Is(err, errs.ErrMemberNotFound) {
		t.Errorf("MemberUpdate of a removed member: got error %v, want %v", err, errs.ErrMemberNotFound)
	}
	for _, nd := range c.nodes {
		c.until("the removal", func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return nd.known[base.MemberID(learner)] == nil && nd.cfg.Machine.Members.IsRemoved(base.MemberID(learner))
		})
	}
	must(t, c.run("MemberList", func() error {
		r, err := f.Cluster.MemberList(context.Background(), &pb.MemberListRequest{Linearizable: true})
		if err == nil && (len(r.Members) != 3 || r.Members[0].Name != "m1" || r.Header.Revision != 0) {
			err = fmt.Errorf("%v", r)
		}
		return err
	}))
}

// join adds a member to the cluster and starts it.
func (c *testCluster) join(learner bool) *node {
	c.t.Helper()
	c.advance(6 * time.Second)
	l := c.leader()
	id := base.MemberID(len(c.nodes) + 1)
	typ := raftpb.ConfChangeAddNode
	if learner {
		typ = raftpb.ConfChangeAddLearnerNode
	}
	ch := &membership.Change{Member: membership.Member{ID: id, PeerURLs: []string{nodeURL(id)}, IsLearner: learner}}
	data, err := json.Marshal(ch)
	must(c.t, err)
	must(c.t, c.run("the addition", func() error {
		_, err := l.ProposeChange(
			context.Background(),
			&raftpb.ConfChange{Type: typ.Enum(), NodeId: proto.Uint64(uint64(id)), Context: data},
		)
		return err
	}))
	nd := c.add(id, nil, nil)
	for _, o := range c.others(nd) {
		lines{nd}.AddPeer(o.id, []string{nodeURL(o.id)})
	}
	nd.start()
	return nd
}

// TestPromote checks that a lagging learner is not promoted. A learner that is ready is promoted even if the
// request goes to a follower, which forwards it with the token. Only a voter serves every kind of request.
func TestPromote(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	f := c.others(l)[0]
	for i := range 50 {
		must(t, c.run("a put", func() error { return l.put(&pb.PutRequest{Key: []byte{byte(i)}}) }))
	}
	c.cutOff(4, true)
	learner := c.join(true)
	promote := func(nd *node, id base.MemberID) error {
		ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs("token", "secret"))
		return c.run("MemberPromote", func() error {
			_, err := nd.Cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: uint64(id)})
			return err
		})
	}
	for _, nd := range []*node{l, f} {
		if err := promote(nd, 99); !errors.Is(err, errs.ErrMemberNotFound) {
			t.Errorf("MemberPromote of an unknown member: got error %v, want %v", err, errs.ErrMemberNotFound)
		}
		if err := promote(nd, f.id); !errors.Is(err, errs.ErrMemberNotLearner) {
			t.Errorf("MemberPromote of a voter: got error %v, want %v", err, errs.ErrMemberNotLearner)
		}
		if err := promote(nd, 4); !errors.Is(err, errs.ErrLearnerNotReady) {
			t.Errorf("MemberPromote of a lagging learner: got error %v, want %v", err, errs.ErrLearnerNotReady)
		}
	}
	c.cutOff(4, false)
	c.until(
		"the learner to catch up",
		func() bool { return learner.Applied() == c.leader().Applied() && learner.IsLearner() },
	)
	c.until("its announcement", func() bool { return closed(learner.Ready()) })
	isImpaired := func() bool {
		progress, _ := c.leader().rep.Progress(t.Context())
		return progress.Members[4].Impaired
	}
	learner.rep.SetDiverged(true)
	c.until("the learner to report its condition", isImpaired)
	if err := promote(f, 4); !errors.Is(err, errs.ErrLearnerNotReady) {
		t.Errorf("promoting a withdrawn learner returned %v, want %v", err, errs.ErrLearnerNotReady)
	}
	learner.rep.SetDiverged(false)
	c.until("the learner to recover", func() bool { return !isImpaired() })
	must(t, promote(f, 4))
	c.until("its vote", func() bool { return !learner.IsLearner() })
	if n := func() int { c.mu.Lock(); defer c.mu.Unlock(); return c.calls["promote secret"] }(); n < 4 {
		t.Errorf("%d forwarded promotions carried the token, want at least 4", n)
	}
	c.until("all to know", func() bool { return describe(f.Local().Members()) == "1:m1 2:m2 3:m3 4:m4" })
}

// TestPromoteStrict checks that a promotion is rejected if the cluster would lose its quorum.
func TestPromoteStrict(t *testing.T) {
	c := newCluster(t, 1, nil)
	for id := base.MemberID(10); id < 12; id++ { // voters that never start; raft still has a quorum
		c.nodes[0].cfg.Machine.Members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id}})
	}
	_, err := c.nodes[0].Cluster.MemberPromote(t.Context(), &pb.MemberPromoteRequest{ID: 1})
	if !errors.Is(err, errs.ErrMemberNotEnoughStarted) {
		t.Fatalf("MemberPromote with too few started voters: got error %v, want %v",
			err, errs.ErrMemberNotEnoughStarted)
	}
}

// TestConcurrentChanges checks that only one change runs at a time, and that the other changes wait and are
// not lost.
func TestConcurrentChanges(t *testing.T) {
	c := newCluster(t, 3, func(_ base.MemberID, cfg *Config) { cfg.LaxReconfig = true })
	var all []<-chan error
	for i := range 6 {
		nd := c.nodes[i%3]
		all = append(all, later(func() error {
			_, err := nd.Cluster.MemberUpdate(
				context.Background(),
				&pb.MemberUpdateRequest{ID: uint64(nd.id), PeerURLs: []string{fmt.Sprint("http://u:", i)}},
			)
			return err
		}))
	}
	done := 0
	for i, ch := range all {
		if c.nodes[i%3] != c.leader() {
			continue // raft may have dropped a forwarded change
		}
		must(t, result(c, "an update", ch))
		done++
	}
	if done != 2 {
		t.Fatalf("%d changes succeeded, want 2", done)
	}
}

// TestConfigureWaits checks that a change waits until the client's context ends. The error says whether the
// change may still happen.
func TestConfigureWaits(t *testing.T) {
	f := newFixture(t, false, func(c *Config) { c.LaxReconfig = true })
	ctx, cancel := context.WithCancel(t.Context())
	got := later(func() error { _, err := f.Cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 1}); return err })
	f.clock.Advance(time.Hour)
	select {
	case err := <-got:
		t.Fatalf("the membership change returned %v, want it to wait without a timeout", err)
	default:
	}
	cancel()
	if err := await(t, got, "the client's end"); !errors.Is(err, errs.ErrRawCanceled) {
		t.Fatalf("canceled membership change: got error %v, want %v", err, errs.ErrRawCanceled)
	}
	got = later(func() error {
		_, err := f.Cluster.MemberRemove(context.Background(), &pb.MemberRemoveRequest{ID: 1})
		return err
	})
	f.stop()
	if err := await(t, got, "the server's end"); !errors.Is(err, errs.ErrStopped) {
		t.Fatalf("MemberRemove during shutdown: got error %v, want %v", err, errs.ErrStopped)
	}
}

// proposals counts the changes that a member sends to its leader, keyed by the member that they affect.
type proposals struct {
	noTransport // for the methods other than Send

	mu sync.Mutex
	n  map[uint64]int
}

func (p *proposals) Send(ms []*raftpb.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range ms {
		for _, e := range m.Entries {
			var cc raftpb.ConfChange
			if m.GetType() == raftpb.MsgProp && e.GetType() == raftpb.EntryConfChange && proto.Unmarshal(e.Data, &cc) == nil {
				p.n[cc.GetNodeId()]++
			}
		}
	}
}

func (p *proposals) of(id uint64) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.n[id]
}

// TestProposedAgain checks that a removal that the leader silently dropped is proposed again, and that an
// update is not, because it could undo a later update.
func TestProposedAgain(t *testing.T) {
	sent := &proposals{n: map[uint64]int{}}
	first := []replica.Peer{
		{ID: ownID, Context: []byte(`{"id":4660}`)},
		{ID: 2, Context: []byte(`{"id":2}`)},
		{ID: 3, Context: []byte(`{"id":3}`)},
	}
	f := buildFixture(
		t,
		plan{id: ownID, bootstrap: first, transport: sent, adjust: func(c *Config) { c.LaxReconfig = true }},
	)
	f.start()
	lead := func() {
		f.rep.Receive(
			&raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(),
				From: proto.Uint64(2),
				To:   proto.Uint64(ownID),
				Term: proto.Uint64(5),
			},
		)
	}
	for lead(); !f.HasLeader(); {
		runtime.Gosched()
	}
	go func() {
		_, _ = f.Cluster.MemberUpdate(t.Context(), &pb.MemberUpdateRequest{ID: 2, PeerURLs: []string{"http://new:1"}})
	}()
	for sent.of(2) == 0 {
		runtime.Gosched()
	}
	go func() { _, _ = f.Cluster.MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: 3}) }()
	late := time.After(patience)
	for sent.of(3) < 4 {
		select {
		case <-late:
			t.Fatal("the removal is not asked for again")
		default:
			lead()
			f.clock.Advance(100 * time.Millisecond)
			runtime.Gosched()
		}
	}
	if n := sent.of(2); n != 1 {
		t.Errorf("the update was proposed %d times, want once", n)
	}
}

// TestRemoved checks that a member that applies its own removal stops after a second. The others close
// their connections to it.
func TestRemoved(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.advance(6 * time.Second)
	l := c.leader()
	f, g := c.others(l)[0], c.others(l)[1]
	must(t, c.run("the removal", func() error {
		_, err := l.Cluster.MemberRemove(context.Background(), &pb.MemberRemoveRequest{ID: uint64(f.id)})
		return err
	}))
	c.until("the end", func() bool { return closed(f.Cluster.Removed()) })
	if closed(g.Cluster.Removed()) || !g.cfg.Machine.Members.IsRemoved(f.id) {
		t.Fatal("the remaining member considers itself removed, or has not recorded the other's removal")
	}
	c.until("the others to forget it", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return g.known[f.id] == nil && l.known[f.id] == nil
	})
	must(t, c.run("a put", func() error { return l.put(&pb.PutRequest{Key: []byte("k")}) }))
}

// TestRemovedLeader checks that a leader that applies its own removal stops, and that the other members
// continue.
func TestRemovedLeader(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.advance(6 * time.Second)
	l := c.leader()
	f := c.others(l)[0]
	must(t, c.run("the removal", func() error {
		_, err := f.Cluster.MemberRemove(context.Background(), &pb.MemberRemoveRequest{ID: uint64(l.id)})
		return err
	}))
	c.until("the end", func() bool { return closed(l.Cluster.Removed()) })
	c.cutOff(l.id, true)
	must(t, c.run("a put", func() error { return c.leader().put(&pb.PutRequest{Key: []byte("k")}) }))
}

// TestToldOfRemoval checks that a member that learns of its removal from others stops at once. It does not
// wait for the request that removed it.
func TestToldOfRemoval(t *testing.T) {
	f := newFixture(t, false, nil)
	resp := make(chan error, 1)
	go func() {
		all, err := f.ProposeChange(
			t.Context(),
			&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(ownID)},
		)
		if err == nil && slices.ContainsFunc(all, func(m membership.Member) bool { return m.ID == ownID }) {
			err = errors.New("it is still listed")
		}
		resp <- err
	}()
	f.Cluster.Leave()
	f.Cluster.Leave()
	await(t, f.Cluster.Removed(), "the end")
	must(t, await(t, resp, "the response"))
}

// TestLearnerIsReady checks that a learner publishes itself, and serves only requests that need no quorum.
func TestLearnerIsReady(t *testing.T) {
	c := newCluster(t, 1, nil)
	learner := c.join(true)
	c.until("the learner to be ready", func() bool { return closed(learner.Ready()) })
	if !learner.IsLearner() || c.nodes[0].IsLearner() {
		t.Fatalf("IsLearner() = %v on the learner and %v on the voter, want true and false",
			learner.IsLearner(), c.nodes[0].IsLearner())
	}
	fr, err := caller.Whole(learner.Reads.Range(caller.Blocking(t.Context()),
		&wire.RangeRequest{Key: []byte("k"), Serializable: true}))
	must(t, err)
	fr.Free()
}

// TestProposedAgainAfterInstall checks that the outcome of a change is reported as unknown if its repeated
// proposal is rejected after a snapshot, which may contain the first proposal.
func TestProposedAgainAfterInstall(t *testing.T) {
	g := newLagging(t)
	add := func(nd *node) <-chan error {
		return later(func() error {
			_, err := nd.ProposeChange(t.Context(), &raftpb.ConfChange{
				Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: proto.Uint64(4), Context: []byte(`{"id":4,"isLearner":true}`),
			})
			return err
		})
	}
	g.cutOff(g.behind.id, true)
	repeated := add(g.behind)
	must(t, result(g.testCluster, "the addition", add(g.l))) // stands for the first proposal
	g.forget()
	g.catchUp()
	wantErr(t, "the repeated change", result(g.testCluster, "the response", repeated), errs.ErrTimeout)
	if err := result(g.testCluster, "the refusal", add(g.behind)); err == nil || errors.Is(err, errs.ErrTimeout) {
		t.Errorf("a new change: %v, want a refusal", err)
	}
}
