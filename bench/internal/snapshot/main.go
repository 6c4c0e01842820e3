// Package snapshot measures how a backup affects writes. A member with much data receives puts at a
// constant rate, first alone, then while a client downloads a snapshot. The benchmark prints the put
// latency in both phases, the download speed, and the server's CPU time, memory and disk use.
// With -peer it also measures etcd, in alternating turns. It enforces no thresholds, but fails if the
// checksum of a download is wrong.
//
// The client that downloads is a separate process with the lowest priority. In production it is on
// another machine.
package snapshot

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"keelson/bench/internal/proc"
)

type options struct {
	bin, peer, module string
	keep              bool
	gb                float64
	size              int
	rate, putSize     int
	quiet             time.Duration
	rounds            int
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	if len(os.Args) == 3 && os.Args[1] == fetchCommand {
		os.Exit(fetch(os.Args[2]))
	}
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.peer, "peer", "", "etcd's server binary, to compare with; 'build' builds it; empty: no comparison")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.Float64Var(&o.gb, "gb", 1, "gigabytes of values")
	flag.IntVar(&o.size, "size", 1<<10, "size in bytes of the preloaded values")
	flag.IntVar(&o.rate, "rate", 500, "puts per second")
	flag.IntVar(&o.putSize, "put-size", 512, "value size in bytes for the measured puts")
	flag.DurationVar(&o.quiet, "quiet", 10*time.Second, "time for which puts are measured without a download")
	flag.IntVar(&o.rounds, "rounds", 3, "number of rounds; the median is shown")
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	flag.Parse()
	os.Exit(proc.Main("snapshot", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return err
	}
	if free, need := float64(fs.Bavail)*float64(fs.Bsize)/1e9, 6*o.gb+2; free < need {
		return fmt.Errorf("%.0f GB are free under %s, %.0f are needed; TMPDIR chooses another place", free, dir, need)
	}
	bins := map[string]string{"keelson": o.bin}
	names := []string{"keelson"}
	if o.peer != "" {
		bin, err := proc.Peer(ctx, o.peer, o.module, dir)
		if err != nil {
			return err
		}
		bins["etcd"], names = bin, append(names, "etcd")
	}
	fmt.Printf(
		"One member with %.1f GB in values of %d B; %d puts of %d B per second, latency from when a put was due.\n",
		o.gb,
		o.size,
		o.rate,
		o.putSize,
	)
	var systems []*system
	for _, name := range names {
		s := &system{o: o, name: name}
		c, err := proc.NewCluster(
			bins[name],
			filepath.Join(dir, name+"-data"),
			1,
			proc.Settings{"quota-backend-bytes": 64 << 30},
		)
		if err != nil {
			return err
		}
		defer c.Close()
		s.cluster = c
		if err := c.Start(ctx); err != nil {
			return err
		}
		if err := s.fill(ctx); err != nil {
			return fmt.Errorf("%s: fill: %w", name, err)
		}
		systems = append(systems, s)
	}
	for round := range o.rounds {
		for _, s := range systems {
			proc.Progress("round %d of %d: %s", round+1, o.rounds, s.name)
			if err := s.measure(ctx); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	proc.Progress("")
	for _, s := range systems {
		s.print()
	}
	return nil
}
