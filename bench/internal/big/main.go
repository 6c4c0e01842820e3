// Package big fills a member with ten million keys and twenty gigabytes of values. It measures the
// write rate for each tenth of the fill, memory use, gets, lists and du, a compaction under load,
// the recovery time after a kill and, with -join, how fast a new member catches up. It only reports
// results and enforces no thresholds.
//
// The temporary directory needs space for the values plus 20%, and half a gigabyte for the raft log.
package big

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	bin := flag.String("bin", "../bin/etcd", "server binary")
	keys := flag.Int("keys", 10_000_000, "number of keys to write")
	size := flag.Int("size", 2000, "value size in bytes")
	join := flag.Bool("join", false, "add a member at the end; needs twice the disk space")
	keep := flag.Bool("keep", false, "keep data and log")
	limit := flag.Duration("limit", 2*time.Hour, "give up after this time")
	flag.Parse()
	os.Exit(proc.Main("big", *keep, func(ctx context.Context, dir string) error {
		ctx, cancel := context.WithTimeoutCause(ctx, *limit, fmt.Errorf("not done after %v", *limit))
		defer cancel()
		return run(ctx, dir, *bin, *keys, *size, *join)
	}))
}

// bench holds the state of one benchmark run.
type bench struct {
	m      *proc.Member
	c      *clientv3.Client
	bin    string
	dir    string
	keys   int
	size   int
	random string // values are substrings of this string
}

func run(ctx context.Context, dir, bin string, keys, size int, join bool) error {
	var err error
	b := &bench{bin: bin, dir: dir, keys: keys, size: size}
	noise := make([]byte, size+1<<20)
	for i := range noise {
		noise[i] = byte(rand.Uint32())
	}
	b.random = string(noise)
	if b.m, err = proc.New(bin, dir); err != nil {
		return err
	}
	if _, err := b.m.Start(ctx); err != nil {
		return err
	}
	defer b.m.Kill()
	if b.c, err = proc.Dial(b.m.ClientURL); err != nil {
		return err
	}
	defer b.c.Close()
	fmt.Printf("%d keys, %.1f GB of values, load average %s\n", keys, float64(keys)*float64(size)/1e9, proc.LoadAverage())
	for _, step := range []func(context.Context) error{
		b.fill, b.memory, b.gets, b.lists, b.du, b.memory, b.restart, b.memory, b.gets, b.compaction, b.memory, b.restart,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if join {
		return b.join(ctx)
	}
	return nil
}

// du counts all keys, using the etcdctl in the same directory as the server binary.
func (b *bench) du(ctx context.Context) error {
	begin := time.Now()
	out, err := exec.CommandContext(
		ctx,
		filepath.Join(filepath.Dir(b.bin), "etcdctl"),
		"--endpoints",
		b.m.ClientURL,
		"du",
	).CombinedOutput()
	if err != nil {
		fmt.Printf("du failed: %v: %s\n", err, out) // etcd does not support du
		return nil
	}
	fmt.Printf("du                      %8.2f s\n", time.Since(begin).Seconds())
	return nil
}

// join adds a learner and waits until it has all keys.
func (b *bench) join(ctx context.Context) error {
	m, err := b.m.NewJoiner(filepath.Join(b.dir, "joiner"))
	if err != nil {
		return err
	}
	if _, err := b.c.MemberAddAsLearner(ctx, []string{m.PeerURL}); err != nil {
		return err
	}
	begin := time.Now()
	if err := m.Launch(); err != nil {
		return err
	}
	defer m.Kill()
	sender, receiver := b.m.Watch(), m.Watch()
	if err := m.WaitHealthy(ctx); err != nil {
		return err
	}
	cpu, err := m.CPU()
	if err != nil {
		return err
	}
	fmt.Printf("a new member is healthy %8.1f s, %.1f s CPU; peak of anonymous memory %.0f MB, at the leader %.0f MB\n",
		time.Since(begin).Seconds(), cpu.Seconds(), load.MB(receiver()), load.MB(sender()))
	if keys, err := m.Metric(ctx, "etcd_debugging_mvcc_keys_total"); err != nil || int(keys) < b.keys {
		return errors.Join(err, fmt.Errorf("the new member has %.0f keys, want %d", keys, b.keys))
	}
	return nil
}

// key returns the key for number i. Adjacent keys come from distant numbers, so they are written at different
// times.
func (b *bench) key(i int) string {
	return fmt.Sprintf("/registry/bench/%012d", uint64(i)*2654435761%1_000_000_000_000)
}

func (b *bench) value() string {
	at := rand.IntN(len(b.random) - b.size + 1)
	return b.random[at : at+b.size]
}

// memory prints the memory of the member and the size of its files.
func (b *bench) memory(context.Context) error {
	s, err := b.m.Sample()
	if err != nil {
		return err
	}
	var disk int64
	err = filepath.WalkDir(b.dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil // removed meanwhile
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			disk += info.Size()
		}
		return nil
	})
	fmt.Printf(
		"memory                  %8.1f MB anonymous (%.0f bytes a key), %.1f MB with mapped files; %.2f GB of files\n",
		load.MB(s.Anonymous),
		float64(s.Anonymous)/float64(b.keys),
		load.MB(s.Resident),
		float64(disk)/1e9,
	)
	return err
}

// gets reads keys at random from 16 clients for some seconds.
func (b *bench) gets(ctx context.Context) error {
	return b.measure(ctx, "get of one key", 16, 5*time.Second, func(ctx context.Context) error {
		res, err := b.c.Get(ctx, b.key(rand.IntN(b.keys)))
		if err == nil && len(res.Kvs) != 1 {
			err = fmt.Errorf("a key is missing")
		}
		return err
	})
}

// lists measures reads of 500 keys starting at a random key, and counts of all keys.
func (b *bench) lists(ctx context.Context) error {
	err := b.measure(ctx, "list limit=500", 2, 5*time.Second, func(ctx context.Context) error {
		_, err := b.c.Get(ctx, b.key(rand.IntN(b.keys)), clientv3.WithRange("/registry/bench0"), clientv3.WithLimit(500))
		return err
	})
	if err != nil {
		return err
	}
	return b.measure(ctx, "count of all", 2, 2*time.Second, func(ctx context.Context) error {
		_, err := b.c.Get(ctx, "/registry/bench/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err
	})
}

// measure runs a request from several clients and prints its latency and the server's CPU time.
func (b *bench) measure(
	ctx context.Context,
	name string,
	clients int,
	length time.Duration,
	request func(context.Context) error,
) error {
	before, err := b.m.CPU()
	if err != nil {
		return err
	}
	res, err := load.Closed(
		ctx,
		clients,
		0,
		length,
		func(ctx context.Context, _ int) (int, error) { return 0, request(ctx) },
		func() error { return nil },
	)
	if err != nil {
		return err
	}
	after, err := b.m.CPU()
	n := max(res.Completed(), 1)
	fmt.Printf("%-22s  %8.0f /s   p50 %.2f  p99 %.2f ms   server CPU %.1f us   (%d clients, %d failed)\n", name,
		float64(n)/res.Elapsed.Seconds(), load.Ms(load.Quantile(res.Took[0], 0.5)), load.Ms(load.Quantile(res.Took[0], 0.99)),
		load.Us(after-before)/float64(n), clients, res.Errors)
	if res.LastError != nil {
		return res.LastError
	}
	return err
}

// restart kills the member and starts it again.
func (b *bench) restart(ctx context.Context) error {
	if err := b.m.Kill(); err != nil {
		return err
	}
	took, err := b.m.Start(ctx)
	if err != nil {
		return err
	}
	cpu, err := b.m.CPU()
	if err != nil {
		return err
	}
	peak, err := b.m.PeakResident()
	if err != nil {
		return err
	}
	res, err := b.c.Get(ctx, "/registry/bench/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	fmt.Printf(
		"healthy after a kill    %8.2f s, %.2f s CPU, peak %.0f MB with mapped files\n",
		took.Seconds(),
		cpu.Seconds(),
		load.MB(peak),
	)
	if res.Count != int64(b.keys) {
		return fmt.Errorf("%d keys after the restart, want %d", res.Count, b.keys)
	}
	return nil
}
