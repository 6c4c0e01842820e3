package kube

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
)

// pageKeys is the number of objects in one page of a list.
const pageKeys = 500

// resource is one kind of object.
type resource struct {
	clients   []*clientv3.Client // one for each API server
	prefix    string
	bytes     int
	revisions []atomic.Int64   // last known revision of each object
	writing   [1024]sync.Mutex // by object, so that delayed writers do not conflict with each other
	writes    atomic.Int64
}

func (r *resource) key(i int) string { return fmt.Sprintf("%s%010d", r.prefix, i) }

func (r *resource) anyClient() *clientv3.Client { return r.clients[rand.IntN(len(r.clients))] }

// write creates or updates object i, provided that the object is still at its last known revision. It retries
// after a conflict.
func (r *resource) write(ctx context.Context, i int) error {
	mu := &r.writing[i%len(r.writing)]
	mu.Lock()
	defer mu.Unlock()
	key, value := r.key(i), load.RandomValue(r.bytes)
	for rev := r.revisions[i].Load(); ; {
		res, err := r.anyClient().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", rev)).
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
	_, err := r.anyClient().Get(ctx, r.key(rand.IntN(len(r.revisions))))
	return err
}

// list reads all objects in pages at a single revision, and returns that revision. It also records the
// revisions of objects whose revision was unknown.
func (r *resource) list(ctx context.Context, c *clientv3.Client) (rev int64, err error) {
	for i := 0; i < len(r.revisions); {
		res, err := c.Get(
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
func (r *resource) watch(
	ctx context.Context,
	c *clientv3.Client,
	after int64,
	enough func(events int, rev int64) bool,
) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	for res := range c.Watch(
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
