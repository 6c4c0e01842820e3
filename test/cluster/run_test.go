package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/testing/consistency"
)

// history describes a test that injects one kind of fault into a new cluster under load.
type history struct {
	name    string
	members int
	set     func(*settings) // adjusts the default settings; may be nil
	load    func(*load)     // adjusts the default workload; may be nil
	nemesis func(context.Context, *cluster)
	atLeast time.Duration // shortest duration that the nemesis needs
	proof   string        // text that some member must log to show that the fault took effect
}

// load specifies how many clients of each kind to run.
type load struct {
	workers, leaseWorkers int
	leaseHolders          int // see holdLeases
	think                 time.Duration
	bulkBytes             int // if not 0, one more worker writes values of this size
}

// play runs the history for a while, ends all faults, and checks the record.
func (h history) play(t *testing.T, seed uint64, length time.Duration) {
	t.Helper()
	t.Logf("KEELSON_CLUSTER_SEED=%d go test ./test/cluster -run '^%s$'", seed, strings.ReplaceAll(t.Name(), "/", "$/^"))
	s := defaults()
	if h.set != nil {
		h.set(&s)
	}
	if s.disks {
		if why := disksMissing(); why != nil {
			t.Skipf("this history needs a loop device for each member: %v", why)
		}
	}
	c := newCluster(t, seed, s)
	c.boot(h.members)
	if t.Failed() {
		return
	}
	r := &run{c: c, seed: seed}
	l := load{workers: 7, leaseWorkers: 2, think: 40 * time.Millisecond}
	if h.load != nil {
		h.load(&l)
	}
	r.begin(l)
	// On a busy machine, the clients need longer to complete enough operations and the fault needs longer to
	// take effect.
	for end := time.Now().Add(patience); ; {
		faultCtx, over := context.WithTimeout(context.Background(), max(length, h.atLeast))
		h.nemesis(faultCtx, c)
		over()
		enough := r.worked.Load() >= consistency.Enough && (h.proof == "" || c.logged(h.proof))
		if enough || !time.Now().Before(end) || t.Failed() {
			break
		}
	}
	rec := r.finish(h.name)
	if h.proof != "" && !c.logged(h.proof) {
		rec.End.Problems = append(rec.End.Problems, fmt.Sprintf("no member logged %q: the fault had no effect", h.proof))
	}
	r.judge(t, rec)
}

// logged reports whether any member has logged the text.
func (c *cluster) logged(text string) bool {
	for _, m := range c.members {
		if b, err := os.ReadFile(m.logFile()); err == nil && strings.Contains(string(b), text) {
			return true
		}
	}
	return false
}

// run holds the clients of one history.
type run struct {
	c        *cluster
	seed     uint64
	clients  []*worker
	watchers []*watcher
	worked   atomic.Int64 // number of successful operations

	stopClients, stopWatchers context.CancelFunc
	clientsDone, watchersDone sync.WaitGroup
}

func (r *run) rng(stream int) *rand.Rand { return rand.New(rand.NewPCG(r.seed, uint64(100+stream))) }

// begin starts the clients that are each pinned to one member, one client that uses any member, and two
// watchers per member.
func (r *run) begin(l load) {
	ctx, cancel := context.WithCancel(context.Background())
	r.stopClients = cancel
	members := r.c.present()
	launch := func(w *worker, f func(*worker, context.Context)) {
		w.c, w.id, w.rng, w.think = r.c, len(r.clients), r.rng(len(r.clients)), l.think
		w.seen, w.worked = map[string]int64{}, &r.worked
		r.clients = append(r.clients, w)
		r.clientsDone.Go(func() { f(w, ctx) })
	}
	for i := range l.workers {
		m := members[i%len(members)]
		launch(&worker{pinned: m, cli: r.c.client(m)}, (*worker).run)
	}
	launch(&worker{cli: r.c.client(members...)}, (*worker).run)
	for i := range l.leaseWorkers {
		m := members[i%len(members)]
		launch(&worker{pinned: m, cli: r.c.client(m)}, (*worker).runLeases)
	}
	for i := range l.leaseHolders {
		m := members[i%len(members)]
		launch(&worker{pinned: m, cli: r.c.client(m)}, (*worker).holdLeases)
	}
	if l.bulkBytes > 0 {
		launch(&worker{cli: r.c.client(members...), valueSize: l.bulkBytes}, (*worker).runBulk)
	}
	var watching context.Context
	watching, r.stopWatchers = context.WithCancel(context.Background())
	follow := func(m *member) {
		for _, prev := range []bool{false, true} {
			w := &watcher{c: r.c, m: m, rng: r.rng(1000 + len(r.watchers)), prev: prev}
			r.watchers = append(r.watchers, w)
			r.watchersDone.Go(func() { w.run(watching) })
		}
	}
	for _, m := range members {
		follow(m)
	}
	r.c.joined = follow
}

// finish ends all faults, lets the clients run a little longer, stops the clients, and records the state of
// the members.
func (r *run) finish(name string) *consistency.Record {
	c, rec := r.c, &consistency.Record{Name: name, Seed: r.seed, Network: r.c.net.kind()}
	problem := func(format string, args ...any) {
		rec.End.Problems = append(rec.End.Problems, fmt.Sprintf(format, args...))
	}
	c.latest = time.Now().Add(patience * 3 / 2)
	c.repair()
	for _, m := range c.present() {
		if err := c.awaitServing(m); err != nil {
			problem("%s does not recover: %v", m.name, err)
		}
	}
	c.note("every member serves")
	wait(context.Background(), time.Second)
	r.stopClients()
	r.clientsDone.Wait()
	members := c.present()
	if err := c.awaitNoLeases(members[0]); err != nil {
		problem("leases without renewals do not expire: %v", err)
	}
	rec.FinalRev = r.settle(problem)
	r.stopWatchers()
	r.watchersDone.Wait()
	for _, w := range r.watchers {
		rec.Watches = append(rec.Watches, w.sessions...)
	}
	r.readBack(rec, problem)
	if err := c.compact(rec.FinalRev/2 + 1); err != nil {
		problem("compaction: %v", err)
	}
	c.compareMembers(rec, problem)
	for _, w := range r.clients {
		rec.Operations = append(rec.Operations, w.ops...)
	}
	for _, m := range c.members {
		rec.Members = append(rec.Members, m.name+" "+m.binary)
		if isEtcd(m.binary) && c.mayHaveStaleLeader.Load() {
			rec.StaleEtcdLeader = true
		}
	}
	c.note("end")
	rec.Journal = c.notes()
	return rec
}

// settle waits until every watcher has reached the last revision, and returns that revision.
func (r *run) settle(problem func(string, ...any)) (last int64) {
	c := r.c
	for _, m := range c.present() {
		cli := c.client(m)
		if err := c.eventually(func(ctx context.Context) error {
			res, err := cli.Get(ctx, consistency.ServingKey)
			if err == nil {
				last = max(last, res.Header.Revision)
			}
			return err
		}); err != nil {
			problem("no read through %s: %v", m.name, err)
		}
		cli.Close()
	}
	for _, w := range r.watchers {
		if w.m.isRemoved() {
			continue
		}
		if err := c.eventually(func(context.Context) error {
			if at := w.reached.Load(); at < last {
				return fmt.Errorf("it is at revision %d of %d", at, last)
			}
			return nil
		}); err != nil {
			problem("a watch of %s makes no progress: %v", w.m.name, err)
		}
	}
	return last
}

// readBack reads the whole history from every member, and also reads parts of it starting at random revisions.
func (r *run) readBack(rec *consistency.Record, problem func(string, ...any)) {
	rng := r.rng(2000)
	for i, m := range r.c.present() {
		for n := range 4 {
			from := int64(1)
			if n > 0 {
				from += rng.Int64N(max(rec.FinalRev, 1))
			}
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			s, err := r.c.readHistory(ctx, m, from, rec.FinalRev)
			cancel()
			if err != nil {
				problem("watch of %s from revision %d: %v", m.name, from, err)
			}
			rec.Watches = append(rec.Watches, s)
			if i == 0 && n == 0 {
				for _, a := range s.Responses {
					rec.Final = append(rec.Final, a.Events...)
				}
			}
		}
	}
}

// isEtcd reports whether a binary is etcd, meaning that it is named etcdref or is the one used in mixed clusters.
func isEtcd(binary string) bool {
	other, err := exec.LookPath(os.Getenv("KEELSON_ETCD_BIN"))
	return filepath.Base(binary) == "etcdref" || err == nil && other == binary
}

// compact compacts on all members, so that their hashes also show differences in compaction.
func (c *cluster) compact(rev int64) error {
	cli := c.client(c.present()...)
	defer cli.Close()
	return c.eventually(func(ctx context.Context) error {
		_, err := cli.Compact(ctx, rev, clientv3.WithCompactPhysical())
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil // an earlier attempt succeeded
		}
		return err
	})
}

// awaitNoLeases waits until no key with a lease is left.
func (c *cluster) awaitNoLeases(m *member) error {
	cli := c.client(m)
	defer cli.Close()
	return c.eventually(func(ctx context.Context) error {
		r, err := cli.Get(ctx, leasePrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err == nil && r.Count > 0 {
			return fmt.Errorf("%d keys, the first is %s", r.Count, r.Kvs[0].Key)
		}
		return err
	})
}

// judge checks the record. If it finds errors, it saves the record along with the members' logs.
func (r *run) judge(t *testing.T, rec *consistency.Record) {
	t.Helper()
	dir := filepath.Join(keepDir(), strings.ReplaceAll(t.Name(), "/", "-")) // two tests have histories of the same name
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	v := consistency.Check(rec, dir)
	t.Log(v.Summary(rec))
	if testing.Verbose() {
		t.Log("journal:\n" + strings.Join(rec.Journal, "\n"))
	}
	if len(v.Problems) == 0 && !t.Failed() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
		return
	}
	if err := saveRecord(rec, dir); err != nil {
		t.Error(err)
	}
	for _, m := range r.c.members {
		if b, err := os.ReadFile(m.logFile()); err == nil {
			_ = os.WriteFile(filepath.Join(dir, m.name+".log"), b, 0o644) // the failure below is what counts
		}
	}
	t.Errorf(
		"%s, seed %d: kept in %s; check it again with KEELSON_CLUSTER_CHECK=%s go test ./test/cluster -run '^TestSaved$'\n%s",
		rec.Name,
		rec.Seed,
		dir,
		dir,
		v,
	)
}

// keepDir returns the directory in which failed histories are saved.
func keepDir() string {
	if dir := os.Getenv("KEELSON_CLUSTER_KEEP"); dir != "" {
		return dir
	}
	return filepath.Join(os.TempDir(), "keelson-cluster-failures")
}
