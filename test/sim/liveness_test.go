package sim

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/testing/consistency"
)

// Each round of a history checks that the cluster is safe and that it recovers once the faults end. A cluster that
// stalls until the faults end would pass those checks. This file therefore checks liveness: a minority of the
// members stays faulty, and the rest must keep serving.

const (
	// outageTime is how long the healthy members are observed. It is long enough to use up the space
	// that a member has preallocated.
	outageTime = 20 * time.Second
	// maxDowntime limits the total time for which requests to one healthy member may be delayed. Limiting the
	// total also catches a cluster that serves only intermittently.
	maxDowntime = 12 * time.Second
	// promptTime is the longest that a request may take without counting as downtime.
	promptTime = 500 * time.Millisecond
	// probeTime is how long a member may claim to be ready without serving.
	probeTime = 5 * time.Second
	// restartDelay is how long the init system waits before it restarts a member that has exited.
	restartDelay = 2 * time.Second
)

// An outage is a fault that affects one member and lasts until liveness has been checked.
type outage struct {
	name string
	// begin injects the fault into member b. A fault that involves two members also uses the second node. The
	// returned function ends the fault, and may be nil if clearing all faults is enough.
	begin func(h *history, rng *rand.Rand, b, other *node) (end func())
	// excused is the number of members that are allowed to stop serving: 0 for none, 1 for b, or 2 for both b and
	// the second node.
	excused int
}

var outages = []outage{
	{"crashed forever", func(_ *history, rng *rand.Rand, b, _ *node) func() { return cut(rng, b) }, 1},
	{"paused forever", func(h *history, rng *rand.Rand, b, _ *node) func() { return h.stall(rng, b) }, 1},
	{"not reading forever", func(h *history, rng *rand.Rand, b, _ *node) func() { return h.stopReading(rng, b) }, 1},
	{"raft log disk stalled forever", func(h *history, _ *rand.Rand, b, _ *node) func() {
		h.driveOf(b).hold()
		return nil
	}, 1},
	{"data disk stalled forever", func(h *history, _ *rand.Rand, b, _ *node) func() {
		d := h.driveOf(b)
		d.data.shut()
		return d.data.open
	}, 1},

	partition("connections refused forever", linkFault{shut: true}, (*cluster).around),
	partition("outgoing connections refused forever", linkFault{shut: true}, (*cluster).from),
	partition("incoming connections refused forever", linkFault{shut: true}, (*cluster).to),
	partition("outgoing connections filtered forever", linkFault{filtered: true}, (*cluster).from),
	partition("incoming connections filtered forever", linkFault{filtered: true}, (*cluster).to),
	partition("packets lost forever", linkFault{swallowed: true}, (*cluster).around),
	partition("outgoing packets lost forever", linkFault{swallowed: true}, (*cluster).from),
	partition("incoming packets lost forever", linkFault{swallowed: true}, (*cluster).to),
	// Either end of a broken link may be the one that cannot reach the leader.
	{"one link cut forever", func(h *history, _ *rand.Rand, b, other *node) func() {
		return h.on(linkFault{swallowed: true}, link{b.place, other.place}, link{other.place, b.place})
	}, 2},
	{"one link cut one way forever", func(h *history, _ *rand.Rand, b, other *node) func() {
		return h.on(linkFault{swallowed: true}, link{b.place, other.place})
	}, 2},

	fullForever("whole disk full forever", wholeDisk),
	fullForever("raft log disk full forever", raftLogDisk),
	fullForever("data disk full forever", dataDisk),
	{"snapshot onto a small disk", snapshotOntoSmallDisk, 0},
	{"files damaged forever", damageForever, 1},
	{"damaged entry that a follower needs", damageNeededEntry, 1},
}

// diskOutages names the outages that leave a member running and connected, but unable to write.
var diskOutages = []string{
	"raft log disk stalled forever", "data disk stalled forever",
	"whole disk full forever", "raft log disk full forever", "data disk full forever",
}

func partition(name string, w linkFault, links func(*cluster, *node) []link) outage {
	return outage{name, func(h *history, _ *rand.Rand, b, _ *node) func() { return h.on(w, links(h.c, b)...) }, 1}
}

func fullForever(name string, v volume) outage {
	return outage{name, func(h *history, _ *rand.Rand, b, _ *node) func() {
		b.keepFull(v)
		return h.every(restartDelay, b.revive)
	}, 1}
}

// snapshotOntoSmallDisk makes a member with a small disk fall so far behind that it needs a snapshot. The snapshot
// fits on the disk, so the member must serve like any other.
func snapshotOntoSmallDisk(h *history, rng *rand.Rand, b, _ *node) (end func()) {
	b.shrinkDisk(rng)
	reconnect := h.on(linkFault{shut: true}, h.c.around(b)...)
	h.awaitWrites(200)
	reconnect()
	return nil
}

// damageForever simulates a dying disk, which soon needs more repairs than a member is willing to make.
func damageForever(h *history, rng *rand.Rand, b, _ *node) (end func()) {
	if !b.allowDamage() {
		return nil
	}
	return h.every(restartDelay, func() {
		b.damageFile(rng, []corruption{flipBit, truncate}[rng.IntN(2)])
		if rng.IntN(3) == 0 {
			b.powerCut(crashMode(rng))
		}
		b.revive()
	})
}

// damageNeededEntry damages an entry that b has only on disk and that a disconnected member still needs. If b was
// the leader, it is made leader again before the other member reconnects.
func damageNeededEntry(h *history, _ *rand.Rand, b, other *node) (end func()) {
	if !b.allowDamage() {
		return nil
	}
	c := h.c
	leader := c.leader()
	reconnect := h.on(linkFault{shut: true}, c.around(other)...)
	h.awaitWrites(3)
	b.stop() // a restart empties the entry cache
	c.must("the shutdown of "+b.name, b.hasEnded)
	b.revive()
	c.must("the startup of "+b.name, b.hasEnded)

	c.mu.Lock()
	entries := lastMarkedEntries(b.disk)
	if len(entries) > 0 {
		name := slices.Max(slices.Collect(maps.Keys(entries)))
		b.corruptLocked(flipBit, name, entries[name].Offset+entries[name].Bytes/2)
	}
	c.mu.Unlock()

	if l := b.process.Load(); l != nil && leader != nil && leader.node == b {
		c.until(probeTime, func() bool {
			now := c.leader()
			if now != nil && now != l {
				ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
				defer cancel()
				_, _ = now.Server.Maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: uint64(l.ID())}) // retried on failure
			}
			return now == l
		})
	}
	reconnect()
	return h.every(restartDelay, b.revive)
}

func (h *history) awaitWrites(n int64) {
	want := h.load.wrote.Load() + n
	h.c.must(fmt.Sprint(n, " more writes"), func() bool { return h.load.wrote.Load() >= want })
}

// endure waits for the cluster to be healthy, starts the script's outages, and checks liveness while they last.
func (h *history) endure(s script) {
	c := h.c
	if !h.settle() || !c.must("a leader", func() bool { return c.leader() != nil }) {
		return
	}
	// A member whose files were damaged earlier may still exit, so count it among the faulty members.
	first := c.damagedNode()
	var excused []*node
	if first != nil {
		excused = append(excused, first)
	} else {
		c.aim = s.aim
		first = c.either(c.rng)
		c.aim = anyone
	}
	order := slices.DeleteFunc(c.some(c.rng, len(c.present())), func(b *node) bool { return b == first })
	order = slices.Insert(order, 0, first)

	// Some outages need a healthy cluster while they are being set up. They are listed last in the table, so start
	// the outages in reverse table order.
	planned := slices.Clone(s.outages)
	slices.SortStableFunc(planned, func(a, b outage) int { return b.position() - a.position() })
	var names []string
	badDisk := map[*node]bool{}
	for i, o := range planned {
		pair := order[2*i : 2*i+2]
		name := fmt.Sprintf("%q at %s", o.name, pair[0].name)
		c.journal.note("begins: %s, with %s as the other member", name, pair[1].name)
		if end := o.begin(h, rand.New(rand.NewPCG(c.rng.Uint64(), 4)), pair[0], pair[1]); end != nil {
			defer end()
		}
		excused = append(excused, pair[:o.excused]...)
		names = append(names, name)
		badDisk[pair[0]] = slices.Contains(diskOutages, o.name)
	}

	var checks sync.WaitGroup
	for _, b := range order {
		v := &visitor{h: h, node: b, client: h.load.newClient(), during: strings.Join(names, " and ")}
		v.badDisk = badDisk[b]
		if slices.Contains(excused, b) {
			checks.Go(v.checkProbes)
		} else {
			checks.Go(v.checkServes)
		}
	}
	checks.Wait()
	c.journal.note("ends: %s", strings.Join(names, " and "))
}

func (o outage) position() int {
	return slices.IndexFunc(outages, func(other outage) bool { return other.name == o.name })
}

// A visitor is a client that uses only one member during an outage. Its operations are recorded, so they are also
// checked for safety.
type visitor struct {
	h      *history
	node   *node
	client *client
	during string // describes the outages in failure messages
	// badDisk means that the member's disk is full or stalled, and that it has no other fault.
	badDisk bool

	lastError string
	revision  int64 // revision of the last write
	downtime  time.Duration
}

// checkServes checks that a healthy member keeps serving every kind of request.
func (v *visitor) checkServes() {
	c := v.h.c
	end := c.now() + int64(outageTime)
	var lease int64
	grant := func() bool {
		v.client.n++
		lease = int64(v.client.id+1)<<32 | int64(v.client.n)
		// The TTL is longer than the permitted downtime, so the lease must not expire.
		return v.send(consistency.Operation{Kind: consistency.Grant, Lease: lease, TTL: int64(2 * maxDowntime / time.Second)})
	}
	renew := func() bool { return v.send(consistency.Operation{Kind: consistency.KeepAlive, Lease: lease}) }
	watch := func() bool {
		v.lastError = fmt.Sprintf("no event for revision %d", v.revision)
		return v.h.watchers.reachedAt(v.node) >= v.revision
	}
	if !v.await("a lease grant", grant) {
		return
	}
	for c.now() < end {
		served := v.await("a write", v.write) && v.await("a linearizable read", v.read) &&
			v.await("a watch event", watch) && v.await("a lease renewal", renew)
		if !served {
			return
		}
		passTime(context.Background(), 250*time.Millisecond)
	}
	if v.await("/livez and /readyz", func() bool { return v.probe("/livez") && v.probe("/readyz") }) {
		c.journal.note("%s served with %v of downtime", v.node.name, v.downtime.Round(time.Millisecond))
	}
	v.send(consistency.Operation{Kind: consistency.Revoke, Lease: lease}) // if this fails, the lease expires
}

// await retries a request until it succeeds or the member exceeds its permitted downtime.
func (v *visitor) await(what string, try func() bool) bool {
	c := v.h.c
	began := c.now()
	ok := c.until(max(maxDowntime-v.downtime, promptTime), try)
	if took := time.Duration(c.now() - began); took >= promptTime {
		v.downtime += took
	}
	if !ok || v.downtime > maxDowntime {
		c.problem("during %s, the healthy member %s was unavailable for %v, want at most %v; stuck waiting for %s: %s",
			v.during, v.node.name, v.downtime.Round(time.Millisecond), maxDowntime, what, v.lastError)
		return false
	}
	return true
}

// checkProbes checks a faulty member near the end of the outage. If the member reports that it is ready, it must
// serve requests. If it cannot write to its disk, it must not leave clients waiting.
func (v *visitor) checkProbes() {
	passTime(context.Background(), outageTime-probeTime)
	honest := v.h.c.until(probeTime, func() bool { return !v.probe("/readyz") || v.write() && v.read() })
	if !honest {
		v.h.c.problem("during %s, %s passed /readyz for %v while its requests failed: %s",
			v.during, v.node.name, probeTime, v.lastError)
	}

	// etcd exits when it runs out of space, which makes its clients fail over. A member that keeps running must
	// disconnect its clients itself, or their watches would wait forever.
	leader := v.h.c.leader()
	if !v.badDisk || leader == nil {
		return
	}
	committed := leader.Server.Applied()
	released := v.h.c.until(maxDowntime, func() bool {
		l := v.node.process.Load()
		return l == nil || !l.serves() || l.Server.Applied() >= committed || l.Server.Health.Withdrawn()
	})
	if !released {
		v.h.c.problem("during %s, %s kept its clients although it did not apply entry %d within %v",
			v.during, v.node.name, committed, maxDowntime)
	}
}

func (v *visitor) write() bool {
	v.client.n++
	value := fmt.Sprintf("c%d-%d", v.client.id, v.client.n)
	put := consistency.Step{Kind: consistency.Put, Key: v.key(), Value: value}
	if !v.send(consistency.Operation{Kind: consistency.Put, Then: []consistency.Step{put}}) {
		return false
	}
	v.revision = v.client.seen[put.Key]
	return true
}

func (v *visitor) read() bool {
	return v.send(consistency.Operation{
		Kind: consistency.Get, Then: []consistency.Step{{Kind: consistency.Get, Key: v.key()}},
	})
}

// key returns a key that no other client uses, which keeps the search for a linearization short.
func (v *visitor) key() string { return fmt.Sprint(consistency.KeyPrefix, "visitor", v.client.id) }

func (v *visitor) send(op consistency.Operation) bool {
	v.client.doAt(v.node, &op)
	if op.Outcome != consistency.OK {
		v.lastError = op.Error
	}
	return op.Outcome == consistency.OK
}

// probe reports whether a health endpoint responds with status 200 before the timeout.
func (v *visitor) probe(path string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, err := v.node.ask(ctx, func(l *process) error {
		pages := httpserver.NewMetricsHandler(httpserver.Config{
			Health: l.Server, Problems: l.Server.Health.ProblemTexts, Storage: l.Server.Health, Observe: l.metrics,
			Metrics: http.NotFoundHandler(), Logger: zap.NewNop(),
		})
		response := httptest.NewRecorder()
		pages.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
		if response.Code != http.StatusOK {
			return fmt.Errorf("%s: %s", path, response.Body)
		}
		return nil
	})
	if err != nil {
		v.lastError = err.Error()
	}
	return err == nil
}

var allOutages = flag.Bool("sim.outages", false, "make TestLiveness run the expensive outages in both roles")

// TestLiveness runs each outage in a three-member cluster, once on the leader and once on a follower. TestSim also
// covers five-member clusters, with up to two outages at once.
func TestLiveness(t *testing.T) {
	skipIfShort(t)
	for i, o := range outages {
		for j, role := range []string{"leader", "follower"} {
			// These outages are expensive to simulate, because each raft message becomes a separate HTTP request.
			if role == "follower" && strings.Contains(o.name, " connections ") && !*allOutages {
				continue
			}
			t.Run(o.name+" at the "+role, func(t *testing.T) {
				aim := []aim{leaders, followers}[j]
				judge(t, script{seed: *simFirst + uint64(2*i+j), members: 3, aim: aim, outages: []outage{o}})
			})
		}
	}
}

// TestLivenessCheckFails verifies that the liveness check detects a cluster that stops serving, either permanently
// or in repeated short interruptions.
func TestLivenessCheckFails(t *testing.T) {
	skipIfShort(t)
	for _, o := range []outage{
		{"majority crashed", func(_ *history, rng *rand.Rand, b, other *node) func() { return cut(rng, b, other) }, 2},
		{"majority keeps crashing", func(h *history, _ *rand.Rand, b, other *node) func() {
			return h.every(time.Second, func() {
				b.powerCut(memfs.CrashKill)
				other.powerCut(memfs.CrashKill)
				passTime(context.Background(), 4*time.Second)
				b.revive()
				other.revive()
				h.awaitWrites(1)
			})
		}, 2},
	} {
		rec, _ := execute(t, script{seed: 1, members: 3, outages: []outage{o}})
		const want = "was unavailable for"
		if got := strings.Join(rec.End.Problems, "\n"); !strings.Contains(got, want) {
			t.Errorf("%s: got the problems %q, want one that contains %q", o.name, got, want)
		}
	}
}
