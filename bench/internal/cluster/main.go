// Package cluster compares a cluster of three Keelson members with one of three
// etcd members: throughput, latency, server CPU and memory of puts, linearizable
// gets and a mix, on one machine in one run. It enforces no thresholds.
//
// Both clusters run all the time. The load alternates between them in short turns, because
// the speed of a shared machine changes from minute to minute. The idle cluster only sends
// heartbeats. The clients run on the same CPUs, so throughput depends on both members and
// clients. CPU per request is measured for each of them.
package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"keelson/bench/internal/proc"
)

type options struct {
	bin, peer, module string
	keep              bool
	quick             bool
	rounds            int
	turn              time.Duration
	conns             int
	size              int
	keys              int
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.peer, "peer", proc.BuildPeer, "etcd's server binary; 'build' builds it")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.BoolVar(&o.quick, "quick", false, "about 40 s: shorter and fewer turns")
	flag.IntVar(&o.rounds, "rounds", 0, "turns of each system under each load (default 4, quick 2)")
	flag.DurationVar(&o.turn, "turn", 0, "measured length of a turn (default 3.2s, quick 900ms)")
	flag.IntVar(&o.conns, "conns", 12, "connections that the clients of a load share")
	flag.IntVar(&o.size, "size", 512, "value size in bytes")
	flag.IntVar(&o.keys, "keys", 10_000, "number of keys")
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	flag.Parse()
	if o.rounds == 0 {
		o.rounds = map[bool]int{false: 4, true: 2}[o.quick]
	}
	if o.turn == 0 {
		o.turn = map[bool]time.Duration{false: 3200 * time.Millisecond, true: 900 * time.Millisecond}[o.quick]
	}
	os.Exit(proc.Main("cluster", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	peer, err := proc.Peer(ctx, o.peer, o.module, dir)
	if err != nil {
		return err
	}
	begin := time.Now()
	var systems []*system
	for _, s := range []struct{ name, bin string }{{"keelson", o.bin}, {"etcd", peer}} {
		c, err := proc.NewCluster(s.bin, filepath.Join(dir, "data-"+s.name), 3, nil)
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.Start(ctx); err != nil {
			return fmt.Errorf("start %s: %w", s.name, err)
		}
		systems = append(systems, &system{name: s.name, cluster: c, o: o})
	}
	for _, s := range systems {
		if err := s.prefill(ctx); err != nil {
			return fmt.Errorf("fill %s: %w", s.name, err)
		}
	}
	fmt.Printf(
		"Two clusters of 3 members and their clients on one machine of %d CPUs; values of %d B over %d keys;\n",
		runtime.NumCPU(),
		o.size,
		o.keys,
	)
	fmt.Printf(
		"%d turns of %s per system and load, taken alternately. CPU: all members together, and the part of\n",
		o.rounds,
		o.turn,
	)
	fmt.Printf("it that the leader used. Memory: the largest member.\n\n")
	printHead()
	for _, w := range workloads {
		rows := make([]row, len(systems))
		for range o.rounds {
			for i, s := range systems {
				if err := s.measure(ctx, w, &rows[i]); err != nil {
					return fmt.Errorf("%s, %s: %w", s.name, w.name, err)
				}
			}
		}
		printRows(w, systems, rows)
	}
	fmt.Printf(
		"\n%.0f s in all. Fractions compare Keelson with etcd; a system's worst and best turn stand behind its throughput.\n",
		time.Since(begin).Seconds(),
	)
	return nil
}
