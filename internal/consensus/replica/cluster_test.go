package replica

import (
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// cluster is a set of replicas and the links between them. Messages are delivered at once and in order,
// unless the link is cut.
type cluster struct {
	t     *testing.T
	nodes []*node
	first int // number of initial members

	delivered atomic.Int64 // number of messages

	mu     sync.Mutex
	cut    map[base.MemberID]bool
	filter func(m *pb.Message) bool // returns false to drop the message
}

func newCluster(t *testing.T, adjust func(*Config)) *cluster { return newClusterOf(t, 3, 3, adjust) }

// newClusterOf creates n replicas, of which the given number are initial members. The others can
// be added later.
func newClusterOf(t *testing.T, n, first int, adjust func(*Config)) *cluster {
	// The test moves the clocks as fast as it can. With several CPUs, it would keep going while the
	// kernel holds up the thread of a member, which would miss its timeouts.
	procs := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(procs) })
	c := &cluster{t: t, first: first, cut: map[base.MemberID]bool{}}
	var peers []Peer
	for i := range first {
		peers = append(peers, Peer{ID: base.MemberID(i + 1)})
	}
	for i := range n {
		id := base.MemberID(i + 1)
		c.nodes = append(c.nodes, newNode(t, id, func(ms []*pb.Message) { c.deliver(id, ms) }, func(cfg *Config) {
			if i < first {
				cfg.Bootstrap = peers
			}
			c.carrySnapshots(cfg)
			if adjust != nil {
				adjust(cfg)
			}
		}))
	}
	for _, n := range c.nodes {
		n.Start()
	}
	return c
}

// carrySnapshots sends a member's snapshots over the cluster's links.
func (c *cluster) carrySnapshots(cfg *Config) {
	from, m := cfg.ID, cfg.Machine.(*memMachine)
	cfg.Snapshots = m
	m.sendTo = func(msg *pb.Message) {
		go func() {
			to := base.MemberID(msg.GetTo())
			st := m.capture()
			msg = &pb.Message{Type: msg.Type, From: msg.From, To: msg.To, Term: msg.Term, Snapshot: st.message()}
			ok := c.open(from, msg)
			if ok {
				c.nodes[to-1].machine.receive(st)
				ok = c.nodes[to-1].Receive(msg)
			}
			c.nodes[from-1].SnapshotSent(to, ok)
		}()
	}
}

func (s memState) message() *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: proto.Uint64(uint64(s.index())), Term: proto.Uint64(uint64(s.term())), ConfState: s.conf,
	}}
}

// open reports whether the link delivers a message.
func (c *cluster) open(from base.MemberID, m *pb.Message) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.cut[from] && !c.cut[base.MemberID(m.GetTo())] && (c.filter == nil || c.filter(m))
}

func (c *cluster) deliver(from base.MemberID, ms []*pb.Message) {
	for _, m := range ms {
		if m.GetType() == pb.MsgSnap {
			c.t.Error("a snapshot was given to the transport")
		}
		if !c.open(from, m) {
			continue
		}
		// Messages alternate between the two ways in which a transport can hand them over.
		to, n := c.nodes[m.GetTo()-1], c.delivered.Add(1)
		if n%2 == 0 {
			to.Receive(m)
		} else if to.QueueMessage(m) {
			go to.Process() // this goroutine may hold the sender's raft lock
		}
	}
}

func (c *cluster) setFilter(f func(*pb.Message) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.filter = f
}

func (c *cluster) setCut(id base.MemberID, cut bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut[id] = cut
}

func (c *cluster) isCut(id base.MemberID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cut[id]
}

// tickUntil advances the clocks until f returns true. The clocks differ slightly, so that elections do not
// end in a tie.
func (c *cluster) tickUntil(what string, f func() bool) {
	c.t.Helper()
	late := time.After(patience)
	for i := 0; !f(); i++ {
		select {
		case <-late:
			c.t.Fatalf("timeout: waited for %s", what)
		default:
		}
		n := c.nodes[i%len(c.nodes)]
		n.clock.Advance(100 * time.Millisecond)
		n.settle(c.t)
		runtime.Gosched()
	}
}

// leader returns the leader of the connected members.
func (c *cluster) leader() (l *node) {
	c.t.Helper()
	c.tickUntil("a leader all agree on", func() bool {
		l = nil
		for _, n := range c.nodes {
			if !c.isCut(n.id) && n.State().IsLeader {
				l = n
			}
		}
		for _, n := range c.nodes {
			if l != nil && !c.isCut(n.id) && c.isMember(n) && (n.State().Leader != l.id || n.State().Term != l.State().Term) {
				return false
			}
		}
		return l != nil
	})
	return l
}

// isMember reports whether n is a member in its own configuration.
func (c *cluster) isMember(n *node) bool {
	conf := n.machine.capture().conf
	if conf == nil {
		return int(n.id) <= c.first
	}
	return slices.Contains(conf.GetVoters(), uint64(n.id)) || slices.Contains(conf.GetLearners(), uint64(n.id))
}

func (n *node) hasApplied(data string) bool { return slices.Contains(n.machine.data(), data) }

// proposeUntil proposes the data on node n until all nodes have applied it, because raft may drop a
// forwarded proposal.
func (c *cluster) proposeUntil(n *node, data string, nodes ...*node) {
	c.t.Helper()
	propose(c.t, n.Replica, data)
	c.tickUntil(data, func() bool {
		for _, o := range nodes {
			if !o.hasApplied(data) {
				return false
			}
		}
		return true
	})
}

// agree checks that the entries applied by each node are a prefix of the longest list.
func (c *cluster) agree() {
	c.t.Helper()
	var longest []string
	for _, n := range c.nodes {
		if d := n.machine.data(); len(d) > len(longest) {
			longest = d
		}
	}
	for _, n := range c.nodes {
		d := n.machine.data()
		if !slices.Equal(d, longest[:len(d)]) {
			c.t.Fatalf("node %d applied %v, want a prefix of %v", n.id, d, longest)
		}
	}
}

func (c *cluster) others(not *node) (all []*node) {
	for _, n := range c.nodes {
		if n != not {
			all = append(all, n)
		}
	}
	return all
}

func TestClusterCommits(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	for i := range 20 {
		c.proposeUntil(l, fmt.Sprint("at the leader ", i), c.nodes...)
	}
	for i, f := range c.others(l) {
		c.proposeUntil(f, fmt.Sprint("forwarded ", i), c.nodes...)
		f.ReadIndex(uint64(100 + i))
		c.tickUntil("a follower's read index", func() bool {
			f.machine.mu.Lock()
			defer f.machine.mu.Unlock()
			return f.machine.indexes[uint64(100+i)] > 0
		})
	}
	c.agree()
}

// TestLaggingFollower checks that a follower that lags gets entries that are no longer in memory from the log
// on disk.
func TestLaggingFollower(t *testing.T) {
	c := newCluster(t, func(cfg *Config) { cfg.CacheBytes = 1000 })
	l := c.leader()
	lagging := c.others(l)[0]
	c.setCut(lagging.id, true)
	for i := range 200 {
		propose(t, l.Replica, fmt.Sprintf("entry %03d %050d", i, i))
	}
	c.proposeUntil(l, "last", c.others(lagging)...)
	if lagging.hasApplied("last") {
		t.Fatal("it was not cut off")
	}
	l.log.set(func(g *memLog) { g.reads = 0 })
	c.setCut(lagging.id, false)
	c.tickUntil("the lagging one", func() bool { return lagging.hasApplied("last") })
	reads := 0
	for _, n := range c.nodes {
		n.log.set(func(g *memLog) { reads += g.reads })
	}
	if reads == 0 {
		t.Error("nothing was read from the log on disk")
	}
	c.agree()
}

// TestPartition checks that a leader that is cut off commits nothing, and that the other members elect a new
// leader. After the partition heals, the old leader's uncommitted entries are replaced.
func TestPartition(t *testing.T) {
	for range 3 {
		c := newCluster(t, nil)
		old := c.leader()
		c.proposeUntil(old, "before", c.nodes...)
		c.setCut(old.id, true)
		for i := range 5 {
			propose(t, old.Replica, fmt.Sprint("cut off ", i))
		}
		rest := c.others(old)
		l := c.leader()
		if l == old {
			t.Fatal("the old leader still leads, want a new leader")
		}
		c.proposeUntil(l, "meanwhile", rest...)
		c.tickUntil("the old leader to step down", func() bool { return !old.State().IsLeader })
		if old.hasApplied("cut off 0") {
			t.Fatal("the old leader applied an entry without a quorum")
		}
		c.setCut(old.id, false)
		c.proposeUntil(c.leader(), "healed", c.nodes...)
		if !old.hasApplied("meanwhile") {
			t.Fatal("the old leader misses an entry")
		}
		c.agree()
	}
}

// TestFollowerWithBrokenLog checks that a follower with a broken log stops while the others continue.
func TestFollowerWithBrokenLog(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	broken := c.others(l)[0]
	broken.log.set(func(g *memLog) { g.err = errDisk })
	propose(t, l.Replica, "x")
	broken.machine.until("the failure", func() bool { return broken.machine.failure != nil })
	propose(t, l.Replica, "y")
	for _, n := range c.others(broken) {
		n.machine.untilApplied("y")
	}
	if broken.hasApplied("y") {
		t.Fatal("a failed member continues to apply entries")
	}
}
