package serial

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

type workload struct {
	name, title string
	valueBytes  int
	kubernetes  bool // writes compare the key's revision, and each member has a watcher with previous values
}

var workloads = []workload{
	{name: "put", title: "Puts of 256 bytes", valueBytes: 256},
	{name: "update", title: "Update transactions of 2 KiB with a watcher per member", valueBytes: 2048, kubernetes: true},
}

const (
	keyPrefix     = "/registry/bench/"
	keysPerWriter = 16
)

// writers is a workload on one cluster.
type writers struct {
	workload
	conns          []*clientv3.Client     // one for each member
	revisions      [][keysPerWriter]int64 // by writer
	writes, events atomic.Int64
}

// newWriters connects to the cluster. The watchers, if any, end with ctx.
func newWriters(ctx context.Context, w workload, c *proc.Cluster, n int) (*writers, error) {
	wr := &writers{workload: w, revisions: make([][keysPerWriter]int64, n)}
	for i := range c.Members {
		conn, err := c.Client(i)
		if err != nil {
			return nil, err
		}
		wr.conns = append(wr.conns, conn)
		if !w.kubernetes {
			continue
		}
		responses := conn.Watch(ctx, keyPrefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(1))
		go func() {
			for res := range responses {
				wr.events.Add(int64(len(res.Events)))
			}
		}()
	}
	return wr, nil
}

// run writes for the given time, and then waits for the watchers, so that no part of a write's cost is left out.
func (wr *writers) run(ctx context.Context, length time.Duration, took *load.Histogram) error {
	burst := load.Burst{Clients: len(wr.revisions), Length: length}
	if err := burst.Run(ctx, load.Timed(wr.write), took); err != nil {
		return err
	}
	for wr.kubernetes && wr.events.Load() < int64(len(wr.conns))*wr.writes.Load() {
		if err := load.Sleep(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("waiting for the watchers: %w", err)
		}
	}
	return nil
}

func (wr *writers) write(ctx context.Context, writer int) error {
	conn := wr.conns[writer%len(wr.conns)]
	n := rand.IntN(keysPerWriter)
	key := fmt.Sprintf("%s%08d", keyPrefix, writer*keysPerWriter+n)
	value := load.RandomValue(wr.valueBytes)
	if !wr.kubernetes {
		_, err := conn.Put(ctx, key, value)
		return err
	}
	revision := &wr.revisions[writer][n]
	res, err := conn.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", *revision)).
		Then(clientv3.OpPut(key, value)).
		Else(clientv3.OpGet(key)).
		Commit()
	if err != nil {
		return err
	}
	if !res.Succeeded {
		return fmt.Errorf("%s is no longer at revision %d", key, *revision)
	}
	*revision = res.Header.Revision
	wr.writes.Add(1)
	return nil
}
