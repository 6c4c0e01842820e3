// Package serial measures the work per write that more cores cannot share, and calculates from it how many writes a
// cluster could serve on larger machines. It also measures the memory that keys need.
//
// Three members with mutual TLS are saturated through one clientv3 connection each, while each takes a CPU profile.
// The samples are assigned to stages by their stack frames, because several kinds of goroutine can run the same stage.
package serial

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/million"
	"keelson/bench/internal/proc"
)

type options struct {
	bin           string
	clients, keys int
	length, idle  time.Duration
	profiles      string
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "keelson", "../bin/etcd", "Keelson's server binary")
	flag.IntVar(&o.clients, "clients", 600, "number of concurrent writers")
	flag.DurationVar(&o.length, "duration", 40*time.Second, "measured time of each load; 0 skips the loads")
	flag.IntVar(&o.keys, "keys", 1_000_000, "number of keys for the memory measurement; 0 skips it")
	flag.DurationVar(&o.idle, "idle", time.Minute, "how long the member idles before its memory is measured again")
	flag.StringVar(&o.profiles, "pprof", "", "directory in which to keep the CPU profiles")
	keep := flag.Bool("keep", false, "keep data and logs")
	flag.Parse()
	os.Exit(proc.Main("serial", *keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	if o.length > 0 {
		for _, w := range workloads {
			if err := o.measure(ctx, w, filepath.Join(dir, w.name)); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	if o.keys == 0 {
		return nil
	}
	return million.PrintFootprint(ctx, filepath.Join(dir, "memory"), o.bin, o.keys, o.idle)
}

// measure runs a workload on a new cluster and prints the results.
func (o *options) measure(ctx context.Context, w workload, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, o.length+5*time.Minute)
	defer cancel()
	c, err := proc.NewTLSCluster(o.bin, dir, 3, proc.Settings{"enable-pprof": true})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(ctx); err != nil {
		return err
	}
	if err := c.MakeLeader(ctx, 0); err != nil {
		return err
	}
	wr, err := newWriters(ctx, w, c, o.clients)
	if err != nil {
		return err
	}
	if err := wr.run(ctx, 2*time.Second, new(load.Histogram)); err != nil {
		return err
	}
	from, err := cpuTimes(c)
	if err != nil {
		return err
	}
	var took load.Histogram
	profiles := make([][]byte, len(c.Members))
	profiled := make(chan error, 1)
	go func() {
		profiled <- load.Each(len(profiles), len(profiles), func(i int) (err error) {
			profiles[i], err = c.Members[i].CPUProfile(ctx, o.length)
			return err
		})
	}()
	if err := errors.Join(wr.run(ctx, o.length, &took), <-profiled); err != nil {
		return err
	}
	to, err := cpuTimes(c)
	if err != nil {
		return err
	}
	if leader, _, err := c.Leader(ctx); err != nil || leader != 0 {
		return errors.Join(errors.New("the first member is no longer the leader"), err)
	}
	var members []cost
	for i, profile := range profiles {
		if err := o.keepProfile(w.name+"."+c.Members[i].Name+".pprof", profile); err != nil {
			return err
		}
		member, err := attribute(profile, load.Us(to[i]-from[i])/float64(took.N()), i == 0)
		if err != nil {
			return fmt.Errorf("%s: %w", c.Members[i].Name, err)
		}
		members = append(members, member)
	}
	fmt.Printf("%s, from %d writers: %.0f writes per second here.\n\n",
		w.title, o.clients, float64(took.N())/o.length.Seconds())
	printCosts(members)
	return nil
}

func cpuTimes(c *proc.Cluster) ([]time.Duration, error) {
	var times []time.Duration
	for _, m := range c.Members {
		used, err := m.Used()
		if err != nil {
			return nil, err
		}
		times = append(times, used.CPU)
	}
	return times, nil
}

func (o *options) keepProfile(name string, profile []byte) error {
	if o.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(o.profiles, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(o.profiles, name), profile, 0o644)
}

// printCosts prints the costs of the leader and its two followers, and the ceilings that follow from them.
func printCosts(members []cost) {
	fmt.Println("| Measured CPU time per write, µs | Leader | Follower | Follower |\n|---|--:|--:|--:|")
	line := func(name string, of func(cost) float64) {
		fmt.Printf("| %s | %.2f | %.2f | %.2f |\n", name, of(members[0]), of(members[1]), of(members[2]))
	}
	for i, st := range stages {
		line(st.name, func(c cost) float64 { return c.stages[i] })
	}
	line("the whole member", func(c cost) float64 { return c.total })
	fmt.Printf("\nThe profiles have %d, %d and %d samples.\n", members[0].samples, members[1].samples, members[2].samples)
	fmt.Println("\n| Cores per member | Calculated ceiling, writes per second | Limited by |\n|---|--:|---|")
	for _, cores := range []int{8, 32} {
		rate, limit := ceiling(members, cores)
		fmt.Printf("| %d | %.0f | %s |\n", cores, rate, limit)
	}
	fmt.Println()
}
