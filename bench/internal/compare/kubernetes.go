package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
)

// These constants describe the cluster at -scale 1, which has the maximum number of nodes that Kubernetes
// supports.
const (
	fullPods, podBytes    = 100_000, 10_000
	fullNodes, leaseBytes = 5000, 500
	fullLength            = 100 * time.Second

	podPrefix  = "/registry/pods/"
	nodePrefix = "/registry/leases/kube-node-lease/"
	pageKeys   = 500
	creators   = 32
)

// kubernetes simulates the load of an API server, through clientv3. A smaller scale has fewer objects and a
// shorter turn, but the same request rates and the same number of lists and compactions per turn.
type kubernetes struct {
	pods, nodes int
	length      time.Duration
}

func kubernetesStage(o *options) stage {
	k := kubernetes{
		pods: max(1, int(fullPods*o.scale)), nodes: max(1, int(fullNodes*o.scale)),
		length: time.Duration(float64(fullLength) * min(o.scale, 1)),
	}
	// If the first workload was not selected, the next selected workload loads the cluster.
	loaded := func(run func(context.Context, *system) (turn, error)) func(context.Context, *system) (turn, error) {
		return func(ctx context.Context, s *system) (turn, error) {
			have, err := s.count(ctx, podPrefix)
			if err == nil && have == 0 {
				_, err = k.load(ctx, s)
			}
			if err != nil {
				return nil, err
			}
			return run(ctx, s)
		}
	}
	goals := []goal{{of: cpu, bound: 1. / 3}, {of: written, bound: 1}}
	return stage{name: "kubernetes", works: []work{
		{name: "load", per: "object", rounds: 1, oneClient: true, goals: goals, run: k.load},
		{name: "running", rounds: 3, oneClient: true, goals: goals, run: loaded(k.running)},
		{
			name:      "restart",
			per:       "restart",
			rounds:    3,
			oneClient: true,
			run: loaded(func(ctx context.Context, s *system) (turn, error) {
				return s.killed(ctx, podPrefix, k.pods)
			}),
		},
	}}
}

// resource is one kind of object. Each has a client of its own, as in the API server.
type resource struct {
	client    *clientv3.Client
	values    *values
	prefix    string
	bytes     int
	revisions []atomic.Int64   // last known revision of each object
	writing   [1024]sync.Mutex // by object, so that delayed writers do not conflict with each other
	writes    atomic.Int64
}

func (k kubernetes) resources(all clients, s *system) (pods, nodes *resource) {
	return &resource{
			client:    all[0],
			values:    s.values,
			prefix:    podPrefix,
			bytes:     podBytes,
			revisions: make([]atomic.Int64, k.pods),
		},
		&resource{
			client:    all[1],
			values:    s.values,
			prefix:    nodePrefix,
			bytes:     leaseBytes,
			revisions: make([]atomic.Int64, k.nodes),
		}
}

func (r *resource) key(i int) string { return string(appendKey(nil, r.prefix, i)) }

// write creates or updates object i, provided that the object is still at its last known revision. It retries
// after a conflict.
func (r *resource) write(ctx context.Context, i int) error {
	mu := &r.writing[i%len(r.writing)]
	mu.Lock()
	defer mu.Unlock()
	key, value := r.key(i), string(r.values.random(r.bytes))
	for rev := r.revisions[i].Load(); ; {
		res, err := r.client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", rev)).
			Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			return err
		}
		if res.Succeeded {
			r.revisions[i].Store(res.Header.Revision)
			r.writes.Add(1)
			return nil
		}
		kvs := res.Responses[0].GetResponseRange().Kvs
		if len(kvs) == 0 {
			return fmt.Errorf("%s is gone", key)
		}
		rev = kvs[0].ModRevision
	}
}

func (r *resource) update(ctx context.Context) error {
	return r.write(ctx, rand.IntN(len(r.revisions)))
}

func (r *resource) get(ctx context.Context) error {
	_, err := r.client.Get(ctx, r.key(rand.IntN(len(r.revisions))))
	return err
}

// list reads all objects in pages at a single revision, and returns that revision. It also records the
// revisions of objects whose revision was unknown.
func (r *resource) list(ctx context.Context) (rev int64, err error) {
	for i := 0; i < len(r.revisions); {
		res, err := r.client.Get(
			ctx,
			r.key(i),
			clientv3.WithRange(clientv3.GetPrefixRangeEnd(r.prefix)),
			clientv3.WithLimit(pageKeys),
			clientv3.WithRev(rev),
		)
		if err != nil {
			return 0, err
		}
		if have := i + int(res.Count); have != len(r.revisions) {
			return 0, fmt.Errorf("%d objects under %s, want %d", have, r.prefix, len(r.revisions))
		}
		if rev == 0 {
			rev = res.Header.Revision
		}
		for _, kv := range res.Kvs {
			r.revisions[i].CompareAndSwap(0, kv.ModRevision)
			i++
		}
	}
	return rev, nil
}

// watch reads the events after the given revision, with previous values, until the "enough" callback returns
// true.
func (r *resource) watch(ctx context.Context, after int64, enough func(events int, rev int64) bool) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	for res := range r.client.Watch(
		ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(after+1),
	) {
		if err := res.Err(); err != nil {
			return err
		}
		if n := len(res.Events); n > 0 && enough(n, res.Events[n-1].Kv.ModRevision) {
			return nil
		}
	}
	return errors.Join(errors.New("the watcher has ended"), ctx.Err())
}

// load creates all objects, each with a transaction of its own.
func (k kubernetes) load(ctx context.Context, s *system) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, stuckLimit)
	defer cancel()
	all, err := dialClients(ctx, s.addrs(), 2)
	if err != nil {
		return nil, err
	}
	defer all.close()
	pods, nodes := k.resources(all, s)
	m := &meter{s: s}
	if err := m.edge(); err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	var errs [creators]error
	for c := range creators {
		wg.Go(func() {
			for _, r := range []*resource{nodes, pods} {
				for i := c; i < len(r.revisions) && errs[c] == nil; i += creators {
					errs[c] = r.write(ctx, i)
				}
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errors.Join(errs[:]...), m.edge()); err != nil {
		return nil, err
	}
	return m.totals(int64(k.pods + k.nodes))
}

// running measures everything at once: node leases, pod updates and gets at fixed rates, a watcher on
// each resource, watchers from an old revision, lists and compactions. The latency columns show node
// lease updates, measured from the moment when each request was due.
func (k kubernetes) running(ctx context.Context, s *system) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, k.length+stuckLimit)
	defer cancel()
	all, err := dialClients(ctx, s.addrs(), 2)
	if err != nil {
		return nil, err
	}
	defer all.close()
	pods, nodes := k.resources(all, s)
	var events atomic.Int64
	ended := make(chan error, 2)
	h := &history{pods: pods}
	for _, r := range []*resource{pods, nodes} {
		rev, err := r.list(ctx)
		if err != nil {
			return nil, err
		}
		h.old = rev
		go func() { ended <- r.watch(ctx, rev, func(n int, _ int64) bool { events.Add(int64(n)); return false }) }()
	}
	m := &meter{s: s}
	if err := m.edge(); err != nil {
		return nil, err
	}
	renewals := load.StartPaced(ctx, 10*time.Second/fullNodes, time.Minute, nodes.update)
	updates := load.StartPaced(ctx, time.Second/50, time.Minute, pods.update)
	gets := load.StartPaced(ctx, time.Second/100, time.Minute, pods.get)
	// A server that falls behind on its lists must not get more requests than the other server.
	var stopped sync.WaitGroup
	paced := []*load.Paced{renewals, updates, gets}
	for _, p := range paced {
		stopped.Go(func() {
			_ = sleep(ctx, k.length) // h.run returns the same error
			p.Stop()
		})
	}
	err = h.run(ctx, k.length)
	stopped.Wait()
	var took [3]load.Histogram
	failures := 0
	for i, p := range paced {
		for _, sample := range p.Since(time.Time{}) {
			took[i].Add(sample.Took())
			if sample.Err != nil {
				failures++
			}
		}
	}
	for err == nil && events.Load() < pods.writes.Load()+nodes.writes.Load() {
		select {
		case err = <-ended:
		case <-time.After(time.Millisecond):
		}
	}
	if err := errors.Join(err, m.edge()); err != nil {
		return nil, err
	}
	t, err := m.totals(took[0].N() + took[1].N() + took[2].N())
	t.latency(&took[0])
	t[updateP99], t[getP99] = load.Ms(took[1].Quantile(0.99)), load.Ms(took[2].Quantile(0.99))
	t[listSeconds] = h.lists.Quantile(0.5).Seconds()
	if failures > 0 {
		t[failed] = float64(failures)
	}
	return t, err
}

// history sends the expensive requests of a turn.
type history struct {
	pods  *resource
	old   int64 // revision of the previous list
	lists load.Histogram
}

// run divides the turn into five periods. In each period it lists all pods, has three watchers read the events
// since the previous list, and compacts at the previous list's revision.
func (h *history) run(ctx context.Context, length time.Duration) error {
	const periods, watchers = 5, 3
	begin := time.Now()
	for i := range time.Duration(periods) {
		if err := sleep(ctx, time.Until(begin.Add(length*(4*i+1)/(4*periods)))); err != nil {
			return err
		}
		started := time.Now()
		listed, err := h.pods.list(ctx)
		if err != nil {
			return fmt.Errorf("list: %w", err)
		}
		h.lists.Add(time.Since(started))
		if err := h.pods.update(ctx); err != nil { // the watchers end at this event, at the latest
			return err
		}
		var wg sync.WaitGroup
		var errs [watchers]error
		for w := range watchers {
			wg.Go(func() { errs[w] = h.pods.watch(ctx, h.old, func(_ int, rev int64) bool { return rev > listed }) })
		}
		wg.Wait()
		if err := errors.Join(errs[:]...); err != nil {
			return fmt.Errorf("watch from revision %d: %w", h.old, err)
		}
		if _, err := h.pods.client.Compact(ctx, h.old); err != nil {
			return fmt.Errorf("compact: %w", err)
		}
		h.old = max(listed, h.old+1)
	}
	return sleep(ctx, time.Until(begin.Add(length)))
}
