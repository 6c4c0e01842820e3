package snapshot

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// system is one system under test, with its results.
type system struct {
	o       *options
	name    string
	cluster *proc.Cluster
	next    atomic.Int64 // number of the next measured put

	rounds []round
	bytes  int64 // size of the last snapshot
}

// round is one measurement. The before and during fields hold put latencies.
type round struct {
	before, during []time.Duration
	took           time.Duration
	cpu, quietCPU  float64 // server CPU seconds per second
	own, ownBefore int64   // the server's anonymous memory
	failed         int     // number of failed puts, whose latency is also recorded
}

// fill puts values that do not compress, from a few clients at once.
func (s *system) fill(ctx context.Context) error {
	const batch = 64
	client, err := s.cluster.Client(0)
	if err != nil {
		return err
	}
	total := int64(s.o.gb * 1e9 / float64(s.o.size) / batch)
	var next atomic.Int64
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() { errs <- s.filler(ctx, client, &next, total, batch) }()
	}
	var all error
	for range cap(errs) {
		all = errors.Join(all, <-errs)
	}
	proc.Progress("")
	return all
}

func (s *system) filler(
	ctx context.Context,
	client *clientv3.Client,
	next *atomic.Int64,
	total int64,
	batch int,
) error {
	values := load.NewValues(s.o.size)
	for i := next.Add(1); i <= total; i = next.Add(1) {
		if i%50 == 0 {
			proc.Progress("%s: filled %d of %d transactions", s.name, i, total)
		}
		ops := make([]clientv3.Op, batch)
		for k := range ops {
			ops[k] = clientv3.OpPut(fmt.Sprintf("/registry/configmaps/ns-%02d/%012d", k, i), values.Next())
		}
		if _, err := client.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
	}
	return nil
}

// measure runs one round: puts alone, then puts during a download.
func (s *system) measure(ctx context.Context) error {
	client, err := s.cluster.Client(0)
	if err != nil {
		return err
	}
	server := s.cluster.Members[0]
	values := load.NewValues(s.o.putSize)
	text := values.Next()
	puts := load.StartPaced(ctx, time.Second/time.Duration(s.o.rate), 30*time.Second, func(ctx context.Context) error {
		_, err := client.Put(ctx, fmt.Sprintf("/registry/leases/%05d", s.next.Add(1)%1000), text)
		return err
	})
	defer puts.Stop()
	if err := pause(ctx, 2*time.Second); err != nil { // until connections and caches are warm
		return err
	}
	r := round{}
	start, begin, err := now(server)
	if err != nil {
		return err
	}
	if err := pause(ctx, s.o.quiet); err != nil {
		return err
	}
	mid, quiet, err := now(server)
	if err != nil {
		return err
	}
	if r.ownBefore, _, err = server.Memory(); err != nil {
		return err
	}
	peak := server.Watch()
	s.bytes, err = download(ctx, server.ClientURL)
	r.own = peak()
	if err != nil {
		return err
	}
	end, after, err := now(server)
	if err != nil {
		return err
	}
	puts.Stop()
	for _, p := range puts.Since(start) {
		if p.Err != nil {
			r.failed++
		}
		switch {
		case p.Begin.Before(start) || p.Begin.After(end):
		case p.Begin.Before(mid):
			r.before = append(r.before, p.Took())
		default:
			r.during = append(r.during, p.Took())
		}
	}
	r.took = end.Sub(mid)
	r.quietCPU = (quiet - begin).Seconds() / mid.Sub(start).Seconds()
	r.cpu = (after - quiet).Seconds() / r.took.Seconds()
	s.rounds = append(s.rounds, r)
	return nil
}

// now returns the current time and the CPU time that the server has used so far.
func now(m *proc.Member) (time.Time, time.Duration, error) {
	cpu, err := m.CPU()
	return time.Now(), cpu, err
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func (s *system) print() {
	var took, alone50, alone99, beside50, beside99 []time.Duration
	fmt.Printf("\n%s: a snapshot of %.0f MB\n", s.name, load.MB(s.bytes))
	fmt.Printf(
		"%6s %21s %21s %9s %9s %13s %16s\n",
		"round",
		"alone p50, p99 ms",
		"backup p50, p99 ms",
		"p99",
		"took",
		"CPU a GB",
		"own memory",
	)
	for i, r := range s.rounds {
		a50, a99 := load.Quantile(r.before, 0.5), load.Quantile(r.before, 0.99)
		b50, b99 := load.Quantile(r.during, 0.5), load.Quantile(r.during, 0.99)
		took = append(took, r.took)
		alone50, alone99, beside50, beside99 = append(
			alone50,
			a50,
		), append(
			alone99,
			a99,
		), append(
			beside50,
			b50,
		), append(
			beside99,
			b99,
		)
		failed := ""
		if r.failed > 0 {
			failed = fmt.Sprintf("  %d puts failed", r.failed)
		}
		fmt.Printf(
			"%6d %10.2f %10.2f %10.2f %10.2f %7.1f x %7.2f s %11.2f s %7.0f - %3.0f MB%s\n",
			i+1,
			load.Ms(a50),
			load.Ms(a99),
			load.Ms(b50),
			load.Ms(b99),
			float64(b99)/float64(a99),
			r.took.Seconds(),
			(r.cpu-r.quietCPU)*r.took.Seconds()/(float64(s.bytes)/1e9),
			load.MB(r.ownBefore),
			load.MB(r.own),
			failed,
		)
	}
	a, b := load.Median(alone99), load.Median(beside99)
	fmt.Printf(
		"%6s %10.2f %10.2f %10.2f %10.2f %7.1f x %7.2f s, %.0f MB/s\n",
		"median",
		load.Ms(load.Median(alone50)),
		load.Ms(a),
		load.Ms(load.Median(beside50)),
		load.Ms(b),
		float64(b)/float64(a),
		load.Median(took).Seconds(),
		load.MB(s.bytes)/load.Median(took).Seconds(),
	)
}
