package big

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

const (
	perTxn  = 100 // puts per transaction, or 200 KB of values
	clients = 8
)

// fill writes all keys from 8 clients, in transactions of 100 puts, and prints the rate for each tenth of the
// keys.
func (b *bench) fill(ctx context.Context) error {
	tenth := max(b.keys/10/perTxn*perTxn, perTxn)
	begin, all := time.Now(), time.Duration(0)
	var first, last float64
	for from := 0; from < b.keys; from += tenth {
		to := min(from+tenth, b.keys)
		cpu, err := b.m.CPU()
		if err != nil {
			return err
		}
		start := time.Now()
		if err := b.put(ctx, from, to); err != nil {
			return err
		}
		took := time.Since(start)
		after, err := b.m.CPU()
		if err != nil {
			return err
		}
		all += after - cpu
		last = float64(to-from) / took.Seconds()
		if from == 0 {
			first = last
		}
		s, err := b.m.Sample()
		if err != nil {
			return err
		}
		fmt.Printf("  filled %9d       %8.0f keys/s  %6.1f MB/s  server CPU %5.1f us/key  %7.1f MB anonymous  load %s\n",
			to, last, last*float64(b.size)/1e6, load.Us(after-cpu)/float64(to-from), load.MB(s.Anonymous), proc.LoadAverage())
	}
	took := time.Since(begin)
	fmt.Printf(
		"fill                    %8.1f s   %.0f keys/s  server CPU %.1f us/key   last tenth at %.0f %% of the first\n",
		took.Seconds(),
		float64(b.keys)/took.Seconds(),
		load.Us(all)/float64(b.keys),
		100*last/first,
	)
	return nil
}

// put writes the keys from..to.
func (b *bench) put(ctx context.Context, from, to int) error {
	var next atomic.Int64
	next.Store(int64(from))
	return parallel(clients, func() error {
		ops := make([]clientv3.Op, 0, perTxn)
		for {
			at := int(next.Add(perTxn)) - perTxn
			if at >= to {
				return nil
			}
			proc.Progress("%d of %d keys", at, b.keys)
			ops = ops[:0]
			for i := at; i < min(at+perTxn, to); i++ {
				ops = append(ops, clientv3.OpPut(b.key(i), b.value()))
			}
			if _, err := b.c.Txn(ctx).Then(ops...).Commit(); err != nil {
				return err
			}
		}
	})
}

// compaction overwrites the oldest twentieth of the keys and compacts. It measures single puts before the
// compaction, and again until the files have been rewritten.
func (b *bench) compaction(ctx context.Context) error {
	quiet, err := b.singles(ctx, nil)
	if err != nil {
		return err
	}
	if err := b.put(ctx, 0, b.keys/20); err != nil {
		return err
	}
	var took time.Duration
	busy, err := b.singles(ctx, func() error {
		begin := time.Now()
		defer func() { took = time.Since(begin) }()
		res, err := b.c.Get(ctx, "x")
		if err != nil {
			return err
		}
		_, err = b.c.Compact(ctx, res.Header.Revision, clientv3.WithCompactPhysical())
		return err
	})
	if err != nil {
		return err
	}
	fmt.Printf(
		"compaction              %8.2f s for %d dead records; "+
			"put p50 / p99 %.2f / %.2f ms idle, %.2f / %.2f ms during compaction (p99 x%.2f)\n",
		took.Seconds(),
		b.keys/20,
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

// singles measures puts from four clients, for at least five seconds and until the given function returns.
func (b *bench) singles(ctx context.Context, during func() error) (took []time.Duration, err error) {
	var (
		done  atomic.Bool
		mu    sync.Mutex
		other = make(chan error, 1)
	)
	go func() {
		end := time.After(5 * time.Second)
		var err error
		if during != nil {
			err = during()
		}
		<-end
		done.Store(true)
		other <- err
	}()
	var number atomic.Int64
	err = parallel(4, func() error {
		n := number.Add(1)
		var own []time.Duration
		for i := 0; !done.Load(); i++ {
			begin := time.Now()
			if _, err := b.c.Put(ctx, fmt.Sprintf("/put/%d/%d", n, i%1000), b.value()); err != nil {
				return err
			}
			own = append(own, time.Since(begin))
		}
		mu.Lock()
		defer mu.Unlock()
		took = append(took, own...)
		return nil
	})
	return took, errors.Join(err, <-other)
}

// parallel runs n concurrent calls of f and returns the first error.
func parallel(n int, f func() error) error {
	errs := make(chan error, n)
	for range n {
		go func() { errs <- f() }()
	}
	var first error
	for range n {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}
