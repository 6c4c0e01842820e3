//go:build linux

package pods

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const (
	requestTimeout = 5 * time.Second
	writerPrefix   = "/writer/"
	// maxPods is the size of the largest cluster in the tests.
	maxPods = 5
)

// connect returns a client of the given pods, which follows them to new addresses. It does not use the name server.
// Unlike the other methods, it may be called from any goroutine.
func (c *testCase) connect(pods ...string) (*clientv3.Client, error) {
	dial := func(ctx context.Context, name string) (net.Conn, error) {
		address := c.pod(name).Status.PodIP
		if address == "" {
			return nil, fmt.Errorf("%s has no address", name)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address+":2379")
	}
	retry := backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}
	config := clientv3.Config{
		Endpoints: pods, Logger: zap.NewNop(), DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: requestTimeout,
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(dial),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: 2 * time.Second}),
		},
	}
	if c.password != "" {
		config.Username, config.Password, config.DialTimeout = "root", c.password, requestTimeout
	}
	return clientv3.New(config)
}

// call calls f with a client of one pod, and with a context that limits the time of its requests.
func (c *testCase) call(pod string, f func(context.Context, *clientv3.Client) error) error {
	if c.clients[pod] == nil {
		client, err := c.connect(pod)
		if err != nil {
			return fmt.Errorf("%s: %w", pod, err)
		}
		c.t.Cleanup(func() { client.Close() })
		c.clients[pod] = client
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
	defer cancel()
	if err := f(ctx, c.clients[pod]); err != nil {
		return fmt.Errorf("%s: %w", pod, err)
	}
	return nil
}

// A membership identifies a cluster and its members.
type membership struct {
	cluster uint64
	ids     map[string]uint64 // by name
}

// members returns the membership if its members are exactly the first n pods, and all of them are voters.
func (c *testCase) members(n int) (membership, error) {
	m := membership{ids: map[string]uint64{}}
	err := c.call("etcd-0", func(ctx context.Context, client *clientv3.Client) error {
		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}
		m.cluster = list.Header.ClusterId
		for _, member := range list.Members {
			if !member.IsLearner {
				m.ids[member.Name] = member.ID
			}
		}
		if len(list.Members) != n || !slices.Equal(slices.Sorted(maps.Keys(m.ids)), podNames(n)) {
			return fmt.Errorf("the members are %v", list.Members)
		}
		return nil
	})
	return m, err
}

// awaitCluster waits until there are exactly n pods, all of which are ready and voters.
func (c *testCase) awaitCluster(n int) membership {
	c.t.Helper()
	c.awaitPods(n)
	return c.awaitMembers(n)
}

func (c *testCase) awaitMembers(n int) (m membership) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("the cluster consists of %d voters", n), func() (err error) {
		m, err = c.members(n)
		return err
	})
	return m
}

// checkMembers checks that the cluster has kept its ID, that the replaced members have new IDs, and that the other
// members have kept theirs.
func (c *testCase) checkMembers(before, after membership, replaced ...string) {
	c.t.Helper()
	if after.cluster != before.cluster {
		c.t.Errorf("the cluster ID is %x, want %x as before", after.cluster, before.cluster)
	}
	for name, id := range after.ids {
		old, existed := before.ids[name]
		if want := slices.Contains(replaced, name); existed && (id != old) != want {
			c.t.Errorf("the member ID of %s was %x and is %x; want a new ID: %t", name, old, id, want)
		}
	}
}

// A writer keeps writing new keys, and records the writes that were acknowledged. It writes to every pod separately,
// whether or not the pod is ready, so that it also catches a pod that wrongly serves a cluster of its own.
type writer struct {
	c *testCase

	mu    sync.Mutex
	acked []write
}

// A write put its key as its value.
type write struct {
	pod, key string
	revision int64
}

// startWriter starts a writer that runs until the end of the test. It returns after the first acknowledged write.
func (c *testCase) startWriter() *writer {
	c.t.Helper()
	w := &writer{c: c}
	var running sync.WaitGroup
	for _, pod := range podNames(maxPods) {
		running.Go(func() { w.run(c.t.Context(), pod) })
	}
	c.t.Cleanup(running.Wait)
	w.awaitWrites("etcd-0")
	return w
}

func (w *writer) run(ctx context.Context, pod string) {
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	var client *clientv3.Client
	for i := 0; ctx.Err() == nil; i++ {
		<-pace.C
		if w.c.pod(pod).Status.PodIP == "" {
			continue
		}
		if client == nil {
			connected, err := w.c.connect(pod)
			if err != nil {
				continue
			}
			client = connected
			defer client.Close()
		}
		// A write that failed may still be applied later, so no key is written twice.
		key := fmt.Sprintf("%s%s/%d", writerPrefix, pod, i)
		request, cancel := context.WithTimeout(ctx, requestTimeout)
		response, err := client.Put(request, key, key)
		cancel()
		if err == nil {
			w.mu.Lock()
			w.acked = append(w.acked, write{pod, key, response.Header.Revision})
			w.mu.Unlock()
		}
	}
}

// acknowledged returns the writes that have been acknowledged so far, oldest first.
func (w *writer) acknowledged() []write {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acked)
}

// awaitWrites waits until each of the pods acknowledges another write.
func (w *writer) awaitWrites(pods ...string) {
	w.c.t.Helper()
	before := len(w.acknowledged())
	w.c.eventually(fmt.Sprintf("writes succeed at %v", pods), func() error {
		recent := w.acknowledged()[before:]
		for _, pod := range pods {
			if !slices.ContainsFunc(recent, func(a write) bool { return a.pod == pod }) {
				return errors.New("no write succeeded at " + pod)
			}
		}
		return nil
	})
}

// check checks that each of the first n pods accepts writes, and has every write that any pod has ever acknowledged.
func (w *writer) check(n int) {
	w.c.t.Helper()
	w.awaitWrites(podNames(n)...)
	w.c.checkWrites(w.acknowledged(), podNames(n)...)
}

// checkWrites checks that each of the pods has all of the writes.
func (c *testCase) checkWrites(writes []write, pods ...string) {
	c.t.Helper()
	for _, pod := range pods {
		if lost := c.lostWrites(writes, pod); len(lost) > 0 {
			c.t.Fatalf("%s lacks %d of %d acknowledged writes, want none lost; the first is %+v",
				pod, len(lost), len(writes), lost[0])
		}
	}
}

// lostWrites returns the writes that a pod does not have at the revision that was acknowledged.
func (c *testCase) lostWrites(writes []write, pod string) []write {
	c.t.Helper()
	var response *clientv3.GetResponse
	c.eventually(pod+" returns the writer's keys", func() error {
		return c.call(pod, func(ctx context.Context, client *clientv3.Client) (err error) {
			response, err = client.Get(ctx, writerPrefix, clientv3.WithPrefix())
			return err
		})
	})
	revisions := map[string]int64{}
	for _, kv := range response.Kvs {
		if string(kv.Value) == string(kv.Key) {
			revisions[string(kv.Key)] = kv.ModRevision
		}
	}
	return slices.DeleteFunc(slices.Clone(writes), func(a write) bool { return revisions[a.key] == a.revision })
}
