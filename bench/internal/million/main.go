// Package million fills a member with a million small keys. It measures the time of the fill,
// memory, the server CPU of lists and counts, the time until the member is healthy after a kill,
// and the latency of puts during a compaction and during du. It enforces no thresholds.
package million

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	bin := flag.String("bin", "../bin/etcd", "server binary")
	keys := flag.Int("keys", 1_000_000, "number of keys to write")
	size := flag.Int("size", 64, "value size in bytes")
	keep := flag.Bool("keep", false, "keep data and log")
	flag.Parse()
	os.Exit(
		proc.Main("million", *keep, func(ctx context.Context, dir string) error { return run(ctx, dir, *bin, *keys, *size) }),
	)
}

type bench struct {
	m    *proc.Member
	c    *clientv3.Client
	keys int
	size int
}

func run(ctx context.Context, dir, bin string, keys, size int) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	b, err := start(ctx, dir, bin, keys, size)
	if err != nil {
		return err
	}
	defer b.close()
	steps := []func(context.Context) error{b.fill, b.memory, b.lists, b.restart, b.memory, b.compaction, b.du}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) key(i int) string {
	return fmt.Sprintf("/registry/bench/%012d", uint64(i)*2654435761%1_000_000_000_000)
}

func (b *bench) value() string {
	v := make([]byte, b.size)
	for i := range v {
		v[i] = byte('a' + rand.IntN(26))
	}
	return string(v)
}

// fill writes all keys from 8 clients, in transactions of 100 puts.
func (b *bench) fill(ctx context.Context) error {
	const perTxn, clients = 100, 8
	begin := time.Now()
	cpu, err := b.m.CPU()
	if err != nil {
		return err
	}
	var next atomic.Int64
	err = parallel(clients, func(int) error {
		for {
			from := int(next.Add(perTxn)) - perTxn
			if from >= b.keys {
				return nil
			}
			if from%100_000 == 0 {
				proc.Progress("filled %d of %d keys", from, b.keys)
			}
			ops := make([]clientv3.Op, 0, perTxn)
			for i := from; i < min(from+perTxn, b.keys); i++ {
				ops = append(ops, clientv3.OpPut(b.key(i), b.value()))
			}
			if _, err := b.c.Txn(ctx).Then(ops...).Commit(); err != nil {
				return err
			}
		}
	})
	proc.Progress("")
	if err != nil {
		return err
	}
	took := time.Since(begin)
	after, err := b.m.CPU()
	fmt.Printf("fill                    %8.2f s   %6.2f us/key   server CPU %6.2f us/key\n",
		took.Seconds(), us(took, b.keys), us(after-cpu, b.keys))
	return err
}

func (b *bench) memory(context.Context) error {
	anon, rss, err := b.m.Memory()
	fmt.Printf(
		"memory                  %8.1f MB anonymous, %.1f MB resident with mapped files\n",
		load.MB(anon),
		load.MB(rss),
	)
	return err
}

// lists measures the server CPU time of requests that cover many keys but return small responses.
func (b *bench) lists(ctx context.Context) error {
	for _, w := range []struct {
		name string
		opts []clientv3.OpOption
	}{
		{"list limit=500", []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithLimit(500)}},
		{"count_only", []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCountOnly()}},
	} {
		const rounds, perRound = 11, 100
		var cpus, walls []time.Duration
		for range rounds {
			before, err := b.m.CPU()
			if err != nil {
				return err
			}
			begin := time.Now()
			for range perRound {
				if _, err := b.c.Get(ctx, "/registry/bench/", w.opts...); err != nil {
					return err
				}
			}
			walls = append(walls, time.Since(begin)/perRound)
			after, err := b.m.CPU()
			if err != nil {
				return err
			}
			cpus = append(cpus, (after-before)/perRound)
		}
		fmt.Printf("%-22s  %8.3f ms server CPU, %.3f ms at the client (medians of %d rounds of %d)\n",
			w.name, load.Ms(load.Median(cpus)), load.Ms(load.Median(walls)), rounds, perRound)
	}
	return nil
}

// restart kills the member and starts it again.
func (b *bench) restart(ctx context.Context) error {
	var times, cpus []time.Duration
	for range 3 {
		if err := b.m.Kill(); err != nil {
			return err
		}
		took, err := b.m.Start(ctx)
		if err != nil {
			return err
		}
		times = append(times, took)
		cpu, err := b.m.CPU()
		if err != nil {
			return err
		}
		cpus = append(cpus, cpu)
		res, err := b.c.Get(ctx, "/registry/bench/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if res.Count != int64(b.keys) {
			return fmt.Errorf("%d keys after the restart, want %d", res.Count, b.keys)
		}
	}
	fmt.Printf(
		"healthy after a kill    %8.2f s, %.2f s server CPU (medians of %d)\n",
		load.Median(times).Seconds(),
		load.Median(cpus).Seconds(),
		len(times),
	)
	return nil
}

// compaction overwrites a third of the keys. Then it measures puts alone, and puts while the
// history is compacted and reclaimed.
func (b *bench) compaction(ctx context.Context) error {
	quiet, err := b.puts(ctx, nil)
	if err != nil {
		return err
	}
	if err := b.overwrite(ctx, b.keys/3); err != nil {
		return err
	}
	busy, err := b.puts(ctx, func(rev int64) error {
		if _, err := b.c.Compact(ctx, rev); err != nil {
			return err
		}
		_, err := b.c.Defragment(ctx, b.m.ClientURL)
		return err
	})
	if err != nil {
		return err
	}
	fmt.Printf(
		"put p50 / p99           %8.2f / %.2f ms quiet, %.2f / %.2f ms under compaction and reclaim (p99 x%.2f)\n",
		load.Ms(
			load.Quantile(quiet, 0.5),
		),
		load.Ms(load.Quantile(quiet, 0.99)),
		load.Ms(load.Quantile(busy, 0.5)),
		load.Ms(load.Quantile(busy, 0.99)),
		float64(load.Quantile(busy, 0.99))/float64(load.Quantile(quiet, 0.99)),
	)
	return nil
}

func (b *bench) overwrite(ctx context.Context, n int) error {
	var next atomic.Int64
	return parallel(8, func(int) error {
		for {
			from := int(next.Add(100)) - 100
			if from >= n {
				return nil
			}
			var ops []clientv3.Op
			for i := from; i < min(from+100, n); i++ {
				ops = append(ops, clientv3.OpPut(b.key(i), b.value()))
			}
			if _, err := b.c.Txn(ctx).Then(ops...).Commit(); err != nil {
				return err
			}
		}
	})
}

// puts measures the latency of single puts from a few clients, for at least five seconds and until the given
// function returns.
func (b *bench) puts(ctx context.Context, during func(rev int64) error) ([]time.Duration, error) {
	const clients = 4
	first, err := b.c.Get(ctx, "x")
	if err != nil {
		return nil, err
	}
	var done atomic.Bool
	var mu sync.Mutex
	var all []time.Duration
	var duringErr error
	go func() {
		end := time.After(5 * time.Second)
		if during != nil {
			duringErr = during(first.Header.Revision)
		}
		<-end
		done.Store(true)
	}()
	err = parallel(clients, func(n int) error {
		var own []time.Duration
		for i := 0; !done.Load(); i++ {
			begin := time.Now()
			if _, err := b.c.Put(ctx, fmt.Sprintf("/put/%d/%d", n, i%1000), b.value()); err != nil {
				return err
			}
			own = append(own, time.Since(begin))
		}
		mu.Lock()
		all = append(all, own...)
		mu.Unlock()
		return nil
	})
	if err == nil {
		err = duringErr
	}
	return all, err
}

func parallel(n int, f func(i int) error) error {
	errs := make(chan error, n)
	for i := range n {
		go func() { errs <- f(i) }()
	}
	var first error
	for range n {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}

func us(d time.Duration, n int) float64 { return load.Us(d) / float64(n) }
