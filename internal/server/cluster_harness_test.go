package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
)

// testCluster runs several members in one process. Messages are delivered immediately, except that a member that is
// cut off loses its messages. A paused member behaves like a stopped process: its messages wait and its clock
// stops.
type testCluster struct {
	t     *testing.T
	nodes []*node
	first []replica.Peer

	mu       sync.Mutex
	cut      map[base.MemberID]bool
	paused   map[base.MemberID]bool
	held     map[base.MemberID][]*raftpb.Message
	since    map[base.MemberID]time.Time // when each member became active; no entry means since the start
	versions map[base.MemberID]string    // overrides of the /version response
	calls    map[string]int              // number of requests to members, by kind
	sent     int                         // number of snapshots sent
}

// node is one member.
type node struct {
	noTransport // for the methods of replica.Transport other than Send

	*fixture
	c     *testCluster
	id    base.MemberID
	known map[base.MemberID][]string // the URLs that the transport knows; guarded by c.mu
}

func nodeURL(id base.MemberID) string { return fmt.Sprintf("http://node-%d:1", uint64(id)) }

// newCluster starts members 1 to n and waits until all are ready.
func newCluster(t *testing.T, n int, adjust func(base.MemberID, *Config)) *testCluster {
	t.Helper()
	// The test advances the clocks as fast as it can. With several CPUs it would keep going while the kernel holds
	// up a member's thread, and that member would miss its timeouts.
	procs := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(procs) })
	c := &testCluster{
		t: t, cut: map[base.MemberID]bool{}, paused: map[base.MemberID]bool{}, held: map[base.MemberID][]*raftpb.Message{},
		since: map[base.MemberID]time.Time{}, versions: map[base.MemberID]string{}, calls: map[string]int{},
	}
	for i := range n {
		id := base.MemberID(i + 1)
		ctx := fmt.Sprintf(`{"id":%d,"peerURLs":[%q],"name":"m%d"}`, id, nodeURL(id), id)
		c.first = append(c.first, replica.Peer{ID: id, Context: []byte(ctx)})
	}
	for _, p := range c.first {
		c.add(p.ID, c.first, adjust)
	}
	for _, nd := range c.nodes {
		nd.start()
	}
	t.Cleanup(c.quiet)
	for _, nd := range c.nodes {
		c.until("member ready", func() bool { return closed(nd.Ready()) })
	}
	return c
}

// add creates a member. If no initial peers are given, the member joins the existing cluster.
func (c *testCluster) add(id base.MemberID, first []replica.Peer, adjust func(base.MemberID, *Config)) *node {
	nd := &node{c: c, id: id, known: map[base.MemberID][]string{}}
	nd.fixture = buildFixture(c.t, plan{id: id, bootstrap: first, transport: nd, adjust: func(cfg *Config) {
		cfg.Name, cfg.Peers = fmt.Sprintf("m%d", id), lines{nd}
		cfg.ClientURLs = []string{fmt.Sprintf("http://node-%d:2", id)}
		cfg.DowngradeCheck = 5 * time.Second
		if adjust != nil {
			adjust(id, cfg)
		}
	}})
	c.mu.Lock()
	c.nodes = append(c.nodes, nd)
	c.mu.Unlock()
	return nd
}

// quiet makes all members leave the cluster before the test ends. Otherwise their shutdown would wait for a
// leadership transfer while the clock stands still.
func (c *testCluster) quiet() {
	for _, nd := range c.nodes {
		done := make(chan struct{})
		go func() { nd.stop(); close(done) }()
		c.until("a member to stop", func() bool { return closed(done) })
	}
}

func closed[T any](c <-chan T) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// until moves the clocks of all members that are not paused until f returns true.
func (c *testCluster) until(what string, f func() bool) {
	c.t.Helper()
	late := time.After(patience)
	for !f() {
		select {
		case <-late:
			c.t.Fatalf("timed out waiting for %s", what)
		default:
		}
		c.advance(10 * time.Millisecond)
	}
}

func (c *testCluster) advance(d time.Duration) {
	for _, nd := range c.all() {
		c.mu.Lock()
		paused := c.paused[nd.id]
		c.mu.Unlock()
		if !paused {
			nd.clock.Advance(d)
			nd.settle()
		}
	}
}

// settle waits until the goroutines of the member have run at least once, so that simulated time
// does not pass too fast on a busy machine.
func (nd *node) settle() {
	loop := make(chan struct{})
	nd.rep.Do(func(*raft.RawNode) { close(loop) })
	_ = nd.rep.OnLog(func() error { return nil }) // returns an error after the end
	applied := later(func() error { return nd.OnApply(context.Background(), func() {}) })
	for !(closed(loop) && closed(applied)) && !nd.broken.Load() && !closed(nd.life.Done()) {
		runtime.Gosched()
	}
}

// result advances the clocks while it waits for the result of a request that runs on another goroutine.
func result[T any](c *testCluster, what string, resp <-chan T) (v T) {
	c.t.Helper()
	c.until(what, func() bool {
		select {
		case v = <-resp:
			return true
		default:
			return false
		}
	})
	return v
}

func (c *testCluster) all() []*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

func (c *testCluster) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// cutOff disconnects a member from the others, or connects it again.
func (c *testCluster) cutOff(id base.MemberID, cut bool) { c.set(func() { c.cut[id] = cut }) }

func (c *testCluster) pause(id base.MemberID) { c.set(func() { c.paused[id] = true }) }

// resume resumes a paused member after advancing its clock by the given duration. Messages arrive only once the
// returned function is called.
func (c *testCluster) resume(nd *node, slept time.Duration) (deliver func()) {
	nd.clock.Advance(slept)
	return func() {
		c.mu.Lock()
		held := c.held[nd.id]
		delete(c.held, nd.id)
		delete(c.paused, nd.id)
		c.mu.Unlock()
		for _, m := range held {
			nd.rep.Receive(m)
		}
	}
}

// leader returns the leader when all members that can reach it follow it.
func (c *testCluster) leader() (l *node) {
	c.t.Helper()
	c.until("a leader", func() bool {
		l = nil
		for _, nd := range c.all() {
			if !c.isCut(nd.id) && !c.isPaused(nd.id) && nd.leader.Term() != 0 {
				l = nd
			}
		}
		for _, nd := range c.all() {
			if l != nil && !c.isCut(nd.id) && !c.isPaused(nd.id) && nd.rep.State().Leader != l.id {
				return false
			}
		}
		return l != nil && l.applyTerm() == l.leader.Term()
	})
	return l
}

// applyTerm returns the term of the last applied entry.
func (nd *node) applyTerm() (t base.Term) {
	if nd.OnApply(context.Background(), func() { t = nd.Applier.appliedTerm }) != nil {
		return 0
	}
	return t
}

func (c *testCluster) others(not *node) (all []*node) {
	for _, nd := range c.all() {
		if nd != not {
			all = append(all, nd)
		}
	}
	return all
}

func (c *testCluster) isCut(id base.MemberID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cut[id]
}

func (c *testCluster) isPaused(id base.MemberID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.paused[id]
}

// Send implements replica.Transport.
func (nd *node) Send(ms []*raftpb.Message) {
	c := nd.c
	for _, m := range ms {
		to := base.MemberID(m.GetTo())
		c.mu.Lock()
		var target *node
		switch _, known := nd.known[to]; {
		case !known || c.cut[nd.id] || c.cut[to]:
		case c.paused[to]:
			c.held[to] = append(c.held[to], m)
		default:
			target = c.findLocked(to)
		}
		c.mu.Unlock()
		switch {
		case target == nil:
		case target.cfg.Machine.Members.IsRemoved(nd.id):
			nd.Cluster.Leave() // the peer port refuses removed members
		default:
			target.rep.Receive(m)
		}
	}
}

func (c *testCluster) findLocked(id base.MemberID) *node {
	for _, nd := range c.nodes {
		if nd.id == id {
			return nd
		}
	}
	return nil
}

// lines implements Peers for one member.
type lines struct{ *node }

func (nd lines) AddPeer(id base.MemberID, urls []string)    { nd.c.set(func() { nd.known[id] = urls }) }
func (nd lines) UpdatePeer(id base.MemberID, urls []string) { nd.c.set(func() { nd.known[id] = urls }) }
func (nd lines) RemovePeer(id base.MemberID)                { nd.c.set(func() { delete(nd.known, id) }) }
func (nd lines) SetPeers(all map[base.MemberID][]string)    { nd.c.set(func() { nd.known = all }) }

func (nd lines) ActiveSince(id base.MemberID) (time.Time, bool) {
	c := nd.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := nd.known[id]; !known || c.cut[id] || c.cut[nd.id] {
		return time.Time{}, false
	}
	return c.since[id], true
}

func (nd lines) OtherGeneration(base.MemberID) (string, bool) { return "", false }
func (nd lines) OwnGeneration() (string, string)              { return "", "" }

// Generation fails, because all members of a test cluster learn the generation from the raft log.
func (nd lines) Generation(context.Context, string) (peerapi.GenerationReply, error) {
	return peerapi.GenerationReply{}, errNoTransport
}

func (nd lines) SnapshotFormat(base.MemberID) string { return transfer.FormatRecords }

// SendSnapshot copies a snapshot to the other member and passes the message to that member's raft.
func (nd lines) SendSnapshot(ctx context.Context, m *raftpb.Message, format string, body func(io.Writer) error) error {
	c, to := nd.c, base.MemberID(m.GetTo())
	c.mu.Lock()
	target := c.findLocked(to)
	if c.cut[to] || c.cut[nd.id] {
		target = nil
	}
	c.sent++
	c.mu.Unlock()
	if target == nil {
		nd.rep.Unreachable(to)
		nd.rep.SnapshotSent(to, false)
		return errors.New("no connection")
	}
	r, w := io.Pipe()
	go func() { w.CloseWithError(body(w)) }()
	err := target.CatchUp.Receive(ctx, m, format, r)
	r.CloseWithError(io.ErrClosedPipe)
	if err != nil {
		c.t.Logf("the state of index %d did not arrive: %v", m.GetSnapshot().GetMetadata().GetIndex(), err)
	}
	nd.rep.SnapshotSent(to, err == nil && target.rep.Receive(m))
	return err
}

// ask returns the member with the given URL and counts the request.
func (nd *node) ask(kind, url string) (peerapi.Local, error) {
	c := nd.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls[kind]++
	for _, o := range c.nodes {
		if nodeURL(o.id) == url && !c.cut[o.id] && !c.cut[nd.id] && !c.paused[o.id] {
			return o.Local(), nil
		}
	}
	return nil, fmt.Errorf("no connection to %s", url)
}

// overHTTP returns the error that the other side would get over HTTP.
func overHTTP(err error, visible ...error) error {
	for _, v := range visible {
		if errors.Is(err, v) {
			return v
		}
	}
	if err != nil {
		return errors.New("status 500: " + err.Error())
	}
	return nil
}

func (nd lines) Version(_ context.Context, url string) (peerapi.Versions, error) {
	l, err := nd.ask("version", url)
	if err != nil {
		return peerapi.Versions{}, err
	}
	server, cluster, storage := l.Versions()
	nd.c.set(func() {
		for id, v := range nd.c.versions {
			if nodeURL(id) == url {
				server = v
			}
		}
	})
	return peerapi.Versions{Server: server, Cluster: cluster, Storage: storage}, nil
}

func (nd lines) Promote(ctx context.Context, url string, id base.MemberID, token string) ([]membership.Member, error) {
	l, err := nd.ask("promote "+token, url)
	if err != nil {
		return nil, err
	}
	ms, err := l.PromoteMember(ctx, uint64(id), token)
	return ms, overHTTP(err, errs.ErrMemberNotFound, errs.ErrMemberNotLearner, errs.ErrLearnerNotReady)
}

func (nd lines) RenewLease(ctx context.Context, url string, id base.LeaseID) (int64, error) {
	l, err := nd.ask("renew", url)
	if err != nil {
		return 0, err
	}
	ttl, err := l.RenewLeaseHere(ctx, id)
	return ttl, overHTTP(err, errs.ErrLeaseNotFound)
}

func (nd lines) RenewLeases(ctx context.Context, url string, ids []base.LeaseID) ([]int64, error) {
	l, err := nd.ask("renew", url)
	if err != nil {
		<-ctx.Done() // a machine that has vanished does not reject connections
		return nil, err
	}
	ttls, err := l.RenewLeasesHere(ctx, ids)
	return ttls, overHTTP(err)
}

func (nd lines) LeaseTimeToLive(
	ctx context.Context,
	url string,
	id base.LeaseID,
	keys bool,
) (peerapi.LeaseTTLReply, error) {
	l, err := nd.ask("ttl", url)
	if err != nil {
		return peerapi.LeaseTTLReply{}, err
	}
	left, err := l.LeaseTimeToLiveHere(ctx, id, keys)
	return left, overHTTP(err, errs.ErrLeaseNotFound)
}

func (nd lines) HashKV(ctx context.Context, url string, _ base.ClusterID, rev int64) (peerapi.HashKVReply, error) {
	l, err := nd.ask("hash", url)
	if err != nil {
		return peerapi.HashKVReply{}, err
	}
	h, err := l.HashKV(ctx, rev)
	return h, overHTTP(err, errs.ErrCompacted, errs.ErrFutureRev)
}

func (nd lines) Digests(ctx context.Context, url string, _ base.ClusterID) (peerapi.DigestReply, error) {
	l, err := nd.ask("digests", url)
	if err != nil {
		return peerapi.DigestReply{}, err
	}
	return l.Digests(ctx)
}

// describe renders the members as text, ordered by ID, with the name and learner status of each.
func describe(ms []membership.Member) string {
	var b strings.Builder
	for _, m := range ms {
		fmt.Fprintf(&b, "%x:%s", uint64(m.ID), m.Name)
		if m.IsLearner {
			b.WriteString("(learner)")
		}
		b.WriteByte(' ')
	}
	return strings.TrimSpace(b.String())
}
