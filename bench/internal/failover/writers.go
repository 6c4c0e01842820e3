package failover

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// writers are the clients of a cluster.
type writers struct {
	conns   []*grpc.ClientConn
	probes  []*load.Paced // by member
	etcd    *clientv3.Client
	client  *load.Paced
	stopped bool
}

// limit is the timeout of a write. A write that was forwarded to a killed leader never
// completes, and the members would report a timeout only after 7 s.
const limit = 2 * time.Second

// startWriters opens new connections, so that none is in backoff when the event happens.
func startWriters(ctx context.Context, c *proc.Cluster, interval time.Duration) (*writers, error) {
	w := &writers{}
	for _, m := range c.Members {
		conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(m.ClientURL, "http://"),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			w.stop()
			return nil, err
		}
		w.conns = append(w.conns, conn)
		kv := etcdserverpb.NewKVClient(conn)
		req := &etcdserverpb.PutRequest{Key: []byte("probe/" + m.Name), Value: []byte("v")}
		w.probes = append(w.probes, load.StartPaced(ctx, interval, limit, func(ctx context.Context) error {
			_, err := kv.Put(ctx, req)
			return err
		}))
	}
	client, err := proc.Dial(c.URLs()...)
	if err != nil {
		w.stop()
		return nil, err
	}
	w.etcd = client
	w.client = load.StartPaced(ctx, interval, limit, func(ctx context.Context) error {
		_, err := client.Put(ctx, "client", "v")
		return err
	})
	return w, nil
}

// stop stops issuing writes, waits for the writes in flight, and disconnects.
func (w *writers) stop() {
	if w.stopped {
		return
	}
	w.stopped = true
	for _, p := range w.probes {
		p.Stop()
	}
	if w.client != nil {
		w.client.Stop()
		w.etcd.Close()
	}
	for _, conn := range w.conns {
		conn.Close()
	}
}

// settle waits until all writes succeed, and then for a random part of a few heartbeats,
// so that the time between a heartbeat and the event varies.
func (w *writers) settle(ctx context.Context) error {
	begin := time.Now()
	for _, p := range append(slices.Clone(w.probes), w.client) {
		if err := awaitSuccess(ctx, p, begin); err != nil {
			return err
		}
	}
	return sleep(ctx, 2*heartbeat+rand.N(3*heartbeat))
}

// awaitSuccess waits until both clients have completed a write that began after the given
// time.
func (w *writers) awaitSuccess(ctx context.Context, staying []int, begin time.Time) error {
	for _, i := range staying {
		if err := awaitSuccess(ctx, w.probes[i], begin); err != nil {
			return err
		}
	}
	return awaitSuccess(ctx, w.client, begin)
}

func awaitSuccess(ctx context.Context, p *load.Paced, begin time.Time) error {
	for {
		if _, ok := next(p.Since(begin), begin); ok {
			return nil
		}
		if err := sleep(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
}

func (w *writers) probesSaw(staying []int, begin time.Time) view {
	var samples []load.Sample
	for _, i := range staying {
		samples = append(samples, w.probes[i].Since(begin)...)
	}
	slices.SortFunc(samples, func(a, b load.Sample) int { return a.End.Compare(b.End) })
	return see(samples, begin)
}

func (w *writers) clientSaw(begin time.Time) view { return see(w.client.Since(begin), begin) }
