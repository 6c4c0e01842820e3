// Package restore measures the time, CPU time and peak memory needed to create a member from a snapshot
// and from an etcd data directory, and compares them with etcd's restore of the same snapshot. The data
// comes from a real etcd. The benchmark enforces no thresholds, but fails if a new data directory is
// damaged or the hashes differ.
package restore

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

type options struct {
	bin, module string
	gb          float64
	size, batch int
	rounds      int
	keep        bool
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcdutl", "Keelson's etcdutl")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd and its restore from")
	flag.Float64Var(&o.gb, "gb", 1, "gigabytes of values")
	flag.IntVar(&o.size, "size", 4<<10, "value size in bytes")
	flag.IntVar(&o.batch, "batch", 8, "puts per transaction while generating the data")
	flag.IntVar(&o.rounds, "rounds", 5, "number of rounds; the median is shown")
	flag.BoolVar(&o.keep, "keep", false, "keep the data")
	flag.Parse()
	os.Exit(proc.Main("restore", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return err
	}
	if free, need := float64(fs.Bavail)*float64(fs.Bsize)/1e9, 6*o.gb+2; free < need {
		return fmt.Errorf("%.0f GB are free under %s, %.0f are needed; TMPDIR chooses another place", free, dir, need)
	}
	theirs, err := o.build(ctx, dir, "etcdutlref")
	if err != nil {
		return err
	}
	snapshot, data, err := o.makeData(ctx, dir)
	if err != nil {
		return err
	}
	target := filepath.Join(dir, "made")
	steps := []*step{
		{
			name:  "etcd restore",
			args:  []string{theirs, "snapshot", "restore", snapshot, "--data-dir", target},
			check: []string{o.bin, "hashkv", filepath.Join(target, "member", "snap", "db")},
		},
		{
			name:  "keelson restore",
			args:  []string{o.bin, "snapshot", "restore", snapshot, "--data-dir", target},
			check: []string{o.bin, "hashkv", target},
		},
		{
			name:  "keelson adopt",
			args:  []string{o.bin, "adopt", data, "--to", target},
			check: []string{o.bin, "hashkv", target},
		},
	}
	for round := range o.rounds {
		for _, s := range steps {
			proc.Progress("round %d of %d: %s", round+1, o.rounds, s.name)
			if err := s.measure(ctx, target); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	proc.Progress("")
	return report(steps)
}

// build compiles a program of the comparison module.
func (o *options) build(ctx context.Context, dir, name string) (string, error) {
	bin := filepath.Join(dir, name)
	cmd := exec.CommandContext(ctx, "go", "build", "-o", bin, "./"+name)
	cmd.Dir = o.module
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", name, err, out)
	}
	return bin, nil
}

// makeData fills an etcd member with data. It returns the paths of a snapshot and of the data directory, which
// hold the same state.
func (o *options) makeData(ctx context.Context, dir string) (snapshot, data string, err error) {
	bin, err := proc.Peer(ctx, proc.BuildPeer, o.module, dir)
	if err != nil {
		return "", "", err
	}
	c, err := proc.NewCluster(
		bin,
		filepath.Join(dir, "source"),
		1,
		proc.Settings{"unsafe-no-fsync": true, "quota-backend-bytes": 64 << 30},
	)
	if err != nil {
		return "", "", err
	}
	defer c.Close()
	if err := c.Start(ctx); err != nil {
		return "", "", err
	}
	client, err := c.Client(0)
	if err != nil {
		return "", "", err
	}
	if err := o.fill(ctx, client); err != nil {
		return "", "", fmt.Errorf("fill: %w", err)
	}
	snapshot = filepath.Join(dir, "snapshot.db")
	size, err := save(ctx, client, snapshot)
	if err != nil {
		return "", "", err
	}
	if err := c.Members[0].Stop(); err != nil {
		return "", "", err
	}
	fmt.Printf(
		"%.1f GB in values of %d B; the snapshot has %.2f GB. Medians of %d rounds, the page cache warm.\n",
		o.gb,
		o.size,
		float64(size)/1e9,
		o.rounds,
	)
	return snapshot, filepath.Join(c.Members[0].Dir, "data"), nil
}

// fill puts values that do not compress, from a few clients at once.
func (o *options) fill(ctx context.Context, client *clientv3.Client) error {
	total := int64(o.gb * 1e9 / float64(o.size) / float64(o.batch))
	var next atomic.Int64
	var writers sync.WaitGroup
	errs := make(chan error, 8)
	for range cap(errs) {
		writers.Go(func() {
			values := load.NewValues(o.size)
			for i := next.Add(1); i <= total; i = next.Add(1) {
				if i%50 == 0 {
					proc.Progress("filled %d of %d transactions", i, total)
				}
				ops := make([]clientv3.Op, o.batch)
				for k := range ops {
					ops[k] = clientv3.OpPut(fmt.Sprintf("/registry/configmaps/ns-%02d/%012d", k, i), values.Next())
				}
				if _, err := client.Txn(ctx).Then(ops...).Commit(); err != nil {
					errs <- err
					return
				}
			}
		})
	}
	writers.Wait()
	proc.Progress("")
	close(errs)
	return <-errs
}

func save(ctx context.Context, client *clientv3.Client, path string) (int64, error) {
	body, err := client.Snapshot(ctx)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	out, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	n, err := io.Copy(out, body)
	return n, errors.Join(err, out.Sync(), out.Close())
}

// step is one way to make a member.
type step struct {
	name        string
	args, check []string
	hash        string
	took, cpu   []time.Duration
	anon, rss   []int64
}

// measure runs the step once and removes the new data directory.
func (s *step) measure(ctx context.Context, target string) error {
	syscall.Sync() // the writeback of earlier steps would disturb the measurement
	cmd := exec.CommandContext(ctx, s.args[0], s.args[1:]...)
	var said strings.Builder
	cmd.Stderr = &said
	begin := time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	peak := proc.WatchAnonymous(cmd.Process.Pid)
	err := cmd.Wait()
	took, anon := time.Since(begin), peak()
	if err != nil {
		return fmt.Errorf("%w\n%s", err, said.String())
	}
	usage := cmd.ProcessState.SysUsage().(*syscall.Rusage)
	s.took, s.cpu = append(s.took, took), append(s.cpu, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	s.anon, s.rss = append(s.anon, anon), append(s.rss, usage.Maxrss<<10)
	sum, err := exec.CommandContext(ctx, s.check[0], s.check[1:]...).Output()
	if err != nil {
		return fmt.Errorf("hashkv: %w", err)
	}
	s.hash = string(sum)
	return os.RemoveAll(target)
}

func report(steps []*step) error {
	fmt.Printf("\n%-16s %10s %18s %10s %14s %14s\n", "", "time", "(from - to)", "CPU", "own memory", "resident peak")
	for _, s := range steps {
		fmt.Printf("%-16s %8.2f s %18s %8.2f s %11.0f MB %11.0f MB\n", s.name, median(s.took).Seconds(),
			fmt.Sprintf("(%.2f - %.2f)", slices.Min(s.took).Seconds(), slices.Max(s.took).Seconds()),
			median(s.cpu).Seconds(), float64(median(s.anon))/1e6, float64(median(s.rss))/1e6)
	}
	for _, s := range steps {
		if s.hash != steps[0].hash {
			return fmt.Errorf("%s has the hash %s, %s has %s", s.name, s.hash, steps[0].name, steps[0].hash)
		}
	}
	fmt.Println(
		"own memory: anonymous, sampled every 10 ms; resident: includes mapped files. All hashes are equal.",
	)
	return nil
}

func median[T time.Duration | int64](all []T) T {
	sorted := slices.Sorted(slices.Values(all))
	return sorted[len(sorted)/2]
}
