// Package kube simulates the load that Kubernetes API servers put on a cluster, through clientv3.
//
// There is one API server for each member, and it talks to that member only, as in a cluster that kubeadm sets up.
// Each API server has a client and a watch with previous values for each of two resources, pods and node leases.
// Every request goes through a random API server.
package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// These constants describe the load at scale 1, which has the largest number of nodes that Kubernetes supports.
const (
	fullPods, podBytes    = 100_000, 10_000
	fullNodes, leaseBytes = 5000, 500
	fullPeriod            = 20 * time.Second

	renewalInterval = 10 * time.Second / fullNodes
	updateInterval  = time.Second / 50
	getInterval     = time.Second / 100
)

// PodPrefix is the prefix of the keys of all pods.
const PodPrefix = "/registry/pods/"

const nodePrefix = "/registry/leases/kube-node-lease/"

// Size is the size of a simulated Kubernetes cluster.
type Size struct {
	Pods   int           `json:"pods"`
	Nodes  int           `json:"nodes"`
	Period time.Duration `json:"periodNanoseconds"` // each period has one list of all pods and one compaction
}

// Scaled returns the size at a scale, where 1 is 5000 nodes and 100,000 pods. A smaller scale has fewer objects and
// shorter periods, so it keeps the request rates and the number of bytes listed per second.
func Scaled(scale float64) Size {
	return Size{
		Pods:   max(1, int(fullPods*scale)),
		Nodes:  max(1, int(fullNodes*scale)),
		Period: time.Duration(float64(fullPeriod) * min(scale, 1)),
	}
}

// Workload is a set of connected API servers. Call Create or Resume once, and then Run any number of times.
type Workload struct {
	period      time.Duration
	pods, nodes *resource
	listed      int64 // revision of the previous list
	lists       int   // number of lists so far, which decides whose turn the next one is
}

// Connect connects an API server to each member.
func Connect(members []*proc.Member, size Size) (*Workload, error) {
	w := &Workload{
		period: size.Period,
		pods:   &resource{prefix: PodPrefix, bytes: podBytes, revisions: make([]atomic.Int64, size.Pods)},
		nodes:  &resource{prefix: nodePrefix, bytes: leaseBytes, revisions: make([]atomic.Int64, size.Nodes)},
	}
	for _, r := range w.resources() {
		for _, m := range members {
			c, err := m.Dial()
			if err != nil {
				w.Close()
				return nil, err
			}
			r.clients = append(r.clients, c)
		}
	}
	return w, nil
}

func (w *Workload) resources() []*resource { return []*resource{w.nodes, w.pods} }

// Close closes all connections.
func (w *Workload) Close() {
	for _, r := range w.resources() {
		for _, c := range r.clients {
			c.Close()
		}
	}
}

// Create creates all objects, each with a transaction of its own.
func (w *Workload) Create(ctx context.Context) error {
	const creators = 32
	for _, r := range w.resources() {
		if err := load.Each(len(r.revisions), creators, func(i int) error { return r.write(ctx, i) }); err != nil {
			return err
		}
	}
	return nil
}

// Resume learns the revisions of the objects that another Workload has created.
func (w *Workload) Resume(ctx context.Context) error {
	for _, r := range w.resources() {
		if _, err := r.list(ctx, r.clients[0]); err != nil {
			return err
		}
	}
	return nil
}

// Result holds the latencies of a run. Those of small requests count from the moment when the request was due.
type Result struct {
	Renewals, Updates, Gets load.Histogram // updates of node leases, updates of pods, and gets of pods
	Lists                   load.Histogram // lists of all pods
	Failures                int            // small requests that failed
}

// Run runs the steady state for a number of periods, and returns once every watcher has received every event. Node
// lease updates, pod updates and gets are sent on schedule, whether or not earlier ones have completed.
func (w *Workload) Run(ctx context.Context, periods int) (*Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	caughtUp, err := w.startWatchers(ctx)
	if err != nil {
		return nil, err
	}
	res := &Result{}
	paced := map[*load.Histogram]*load.Paced{
		&res.Renewals: load.StartPaced(ctx, renewalInterval, time.Minute, w.nodes.update),
		&res.Updates:  load.StartPaced(ctx, updateInterval, time.Minute, w.pods.update),
		&res.Gets:     load.StartPaced(ctx, getInterval, time.Minute, w.pods.get),
	}
	// The requests end on time, so that a server that falls behind on its lists does not get more of them.
	var stopped sync.WaitGroup
	for _, p := range paced {
		stopped.Go(func() {
			_ = load.Sleep(ctx, time.Duration(periods)*w.period) // a canceled context also fails the steps below
			p.Stop()
		})
	}
	begin := time.Now()
	for i := range time.Duration(periods) {
		due := begin.Add(i*w.period + w.period/4)
		if err := cmp.Or(load.Sleep(ctx, time.Until(due)), w.relist(ctx, res)); err != nil {
			return nil, err
		}
	}
	stopped.Wait()
	for took, p := range paced {
		for _, sample := range p.Since(time.Time{}) {
			took.Add(sample.Took())
			if sample.Err != nil {
				res.Failures++
			}
		}
	}
	return res, errors.Join(caughtUp(), ctx.Err())
}

// startWatchers starts the watchers of all API servers at the current revision. They end with ctx. The returned
// function waits until they have received the events of all writes that have completed.
func (w *Workload) startWatchers(ctx context.Context) (caughtUp func() error, err error) {
	now, err := w.nodes.clients[0].Get(ctx, w.nodes.key(0))
	if err != nil {
		return nil, err
	}
	w.listed = cmp.Or(w.listed, now.Header.Revision)
	servers := len(w.pods.clients)
	ended := make(chan error, 2*servers)
	var events atomic.Int64
	count := func(n int, _ int64) bool {
		events.Add(int64(n))
		return false
	}
	for _, r := range w.resources() {
		r.writes.Store(0)
		for _, c := range r.clients {
			go func() { ended <- r.watch(ctx, c, now.Header.Revision, count) }()
		}
	}
	return func() error {
		for events.Load() < int64(servers)*(w.pods.writes.Load()+w.nodes.writes.Load()) {
			select {
			case err := <-ended:
				return err
			case <-time.After(time.Millisecond):
			}
		}
		return nil
	}, nil
}

// relist sends the expensive requests of one period. It lists all pods, has three watchers read the events since the
// previous list, and compacts at the previous list's revision.
func (w *Workload) relist(ctx context.Context, res *Result) error {
	const watchers = 3
	clients := w.pods.clients
	w.lists++
	begin := time.Now()
	listed, err := w.pods.list(ctx, clients[w.lists%len(clients)])
	if err != nil {
		return fmt.Errorf("list: %w", err)
	}
	res.Lists.Add(time.Since(begin))
	// The watchers end at this event, at the latest.
	if err := w.pods.update(ctx); err != nil {
		return err
	}
	err = load.Each(watchers, watchers, func(i int) error {
		return w.pods.watch(ctx, clients[i%len(clients)], w.listed, func(_ int, rev int64) bool { return rev > listed })
	})
	if err != nil {
		return fmt.Errorf("watch from revision %d: %w", w.listed, err)
	}
	if _, err := clients[0].Compact(ctx, w.listed); err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	w.listed = max(listed, w.listed+1)
	return nil
}
