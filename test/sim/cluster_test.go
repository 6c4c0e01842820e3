package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
)

// patience is the timeout for anything that a healthy cluster does within seconds. It is measured in bubble time,
// so it does not depend on the speed of the test machine.
const patience = 90 * time.Second

// cluster is a simulated cluster. It runs inside a single synctest bubble.
type cluster struct {
	seed     uint64
	planted  plant
	rng      *rand.Rand // used only by the main goroutine
	net      *network
	chaos    *chaos
	journal  *journal
	start    time.Time
	startups atomic.Int64
	ending   sync.WaitGroup // tracks the goroutines of member processes until they exit
	locked   bool           // authentication is enabled
	crowded  bool           // see script
	aim      aim
	backups  backup.Store // shared by all members; nil means no backups

	scrubInterval time.Duration // --scrub-interval; 0 is the default
	// configure, if not nil, changes the flags of each member before it starts.
	configure func(*config.Config)

	mu       sync.Mutex
	nodes    []*node
	cuts     uint64
	problems []string
}

func newCluster(seed uint64, members int, planted plant) *cluster {
	c := &cluster{
		seed:    seed,
		planted: planted,
		rng:     rand.New(rand.NewPCG(seed, 3)),
		net:     newNetwork(seed),
		chaos:   newChaos(seed, planted),
		journal: newJournal(),
		start:   clock.Real{}.Now(),
	}
	c.chaos.problem, c.chaos.now = c.problem, func() time.Duration { return time.Duration(c.now()) }
	var initial []string
	for range members {
		b := c.addNode(config.StateNew)
		initial = append(initial, b.name+"="+b.url())
	}
	for _, b := range c.nodes {
		b.initial = strings.Join(initial, ",")
	}
	return c
}

// now returns the nanoseconds since the cluster was created. Recorded operations use it as their timestamp.
func (c *cluster) now() int64 { return int64(clock.Real{}.Now().Sub(c.start)) }

func (c *cluster) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.journal.note("PROBLEM: %s", text)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems = append(c.problems, text)
}

// addNode adds a machine for a new member, without starting the member.
func (c *cluster) addNode(state string) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.nodes)
	b := &node{
		c:      c,
		place:  n,
		name:   fmt.Sprint("m", n),
		state:  state,
		clock:  newMachineClock(),
		disk:   memfs.NewMem(),
		keyAge: 20 * time.Second,
	}
	b.clock.wallOnly = c.planted == leasesByTheWall
	// One member in four runs without encryption.
	if isEncrypted(c.seed) && (c.seed/4+uint64(n))%4 > 0 {
		b.addKey()
	}
	c.nodes = append(c.nodes, b)
	return b
}

// present returns the nodes of all current members, whether or not they are running.
func (c *cluster) present() (all []*node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.nodes {
		if !b.left {
			all = append(all, b)
		}
	}
	return all
}

// some returns n random members.
func (c *cluster) some(rng *rand.Rand, n int) (picked []*node) {
	all := c.present()
	for _, i := range rng.Perm(len(all))[:min(n, len(all))] {
		picked = append(picked, all[i])
	}
	return picked
}

// aim selects which members the faults target.
type aim int

const (
	anyone aim = iota // targets the leader at least half of the time
	leaders
	followers
)

// either returns the member that a fault should target.
func (c *cluster) either(rng *rand.Rand) *node {
	l := c.leader()
	if l != nil && (c.aim == leaders || c.aim == anyone && rng.IntN(2) == 0) {
		return l.node
	}
	b := c.some(rng, 1)[0]
	for c.aim == followers && l != nil && b == l.node {
		b = c.some(rng, 1)[0]
	}
	return b
}

// leader returns the leader with the highest term, or nil.
func (c *cluster) leader() (best *process) {
	term := uint64(0)
	for _, b := range c.present() {
		l := b.process.Load()
		if l == nil {
			continue
		}
		st, err := l.Server.Maintenance.Status(operator.context(context.Background()), &pb.StatusRequest{})
		if err == nil && st.Leader == uint64(l.ID()) && st.RaftTerm > term {
			best, term = l, st.RaftTerm
		}
	}
	return best
}

// glance is the interval for polling.
const glance = 20 * time.Millisecond

// until polls f until it returns true, and reports whether that happened within the given time.
func (c *cluster) until(within time.Duration, f func() bool) bool {
	end := c.now() + int64(within)
	for !f() {
		if c.now() >= end {
			return false
		}
		passTime(context.Background(), glance)
	}
	return true
}

// must waits for a condition that a healthy cluster always reaches, and records a problem if the wait times out.
func (c *cluster) must(what string, f func() bool) bool {
	ok := c.until(patience, f)
	if !ok {
		c.problem("waited %v for %s", patience, what)
	}
	return ok
}

// calm ends all faults and starts the members that are down.
func (c *cluster) calm() {
	c.net.heal()
	c.chaos.set(0, 0, 0, 0)
	for _, b := range c.present() {
		b.goOn()
		c.mu.Lock()
		b.drive.letGo()
		b.disk.SetQuota(b.capacity)
		b.disk.KeepFull(nil)
		c.mu.Unlock()
		b.clock.run(1)
		if b.isDamaged() {
			continue // start it last, because its repair needs the other members
		}
		c.must("the startup or shutdown of "+b.name+" to end", b.hasEnded)
		b.revive()
	}
	for _, b := range c.present() {
		b.revive()
	}
}

// revive restarts a stopped member on its existing disk, unless its previous process is still shutting down.
func (b *node) revive() {
	if !b.hasEnded() {
		return
	}
	b.c.mu.Lock()
	down, left := b.process.Load() == nil, b.left
	if down && !left && b.broken {
		b.disk.PowerOff()
		b.crashLocked(memfs.CrashRandom)
	}
	inBackground := b.damaged || b.starved
	if down && !left && inBackground && b.abort == nil {
		b.startInBackgroundLocked()
	}
	b.c.mu.Unlock()
	if !down || left || inBackground {
		return
	}
	if err := b.start(context.Background()); err != nil {
		b.c.problem("%s does not start: %v", b.name, err)
	}
}

// allServe waits until every member is serving clients.
func (c *cluster) allServe() bool {
	return c.must("every member to serve", func() bool {
		for _, b := range c.present() {
			if l := b.process.Load(); l == nil || !l.serves() {
				return false
			}
		}
		return true
	})
}

// end stops all members and waits for their goroutines.
func (c *cluster) end() {
	c.net.heal()
	for _, b := range c.present() {
		b.powerCut(memfs.CrashLose)
	}
	c.ending.Wait()
}
