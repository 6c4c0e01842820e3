// Package failover measures how long writes wait when a cluster of three loses its leader:
// by a kill, by a graceful stop, and by MoveLeader. Heartbeat and election timeout have
// their default values. The benchmark enforces no thresholds.
//
// A new write starts every few milliseconds, even while earlier ones are outstanding, so the
// result does not depend on when a client retries. There are two kinds of clients. Each probe
// is connected to a single member, and only the probes of the remaining members count. The
// other client is etcd's own, connected to all members, with its default balancer and retries.
//
// Connections to a killed process are reset at once. If a whole machine fails, clients
// also wait for their keep-alive timeout. That is not measured here.
package failover

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"keelson/bench/internal/proc"
)

// The default settings, and the promised time.
const (
	heartbeat       = 100 * time.Millisecond
	electionTimeout = 1000 * time.Millisecond
	target          = electionTimeout + 2*heartbeat
)

type options struct {
	bin, peer, module string
	keep              bool
	n                 int
	interval          time.Duration
	events            string
}

// system is a cluster under test, with its results by event.
type system struct {
	name    string
	cluster *proc.Cluster
	seen    map[string][]outage
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.peer, "peer", "", "etcd's server binary, to compare with; 'build' builds it; empty: no comparison")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.IntVar(&o.n, "n", 20, "number of times to repeat each event")
	flag.DurationVar(&o.interval, "interval", 10*time.Millisecond, "time between two writes of one client")
	flag.StringVar(&o.events, "events", "kill,stop,move", "what happens to the leader")
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	flag.Parse()
	os.Exit(proc.Main("failover", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	var systems []*system
	for _, s := range []struct{ name, bin string }{{"keelson", o.bin}, {"etcd", o.peer}} {
		if s.bin == "" {
			continue
		}
		bin := s.bin
		if s.name == "etcd" {
			var err error
			if bin, err = proc.Peer(ctx, s.bin, o.module, dir); err != nil {
				return err
			}
		}
		c, err := proc.NewCluster(bin, filepath.Join(dir, "data-"+s.name), 3, proc.Settings{
			"heartbeat-interval": heartbeat.Milliseconds(), "election-timeout": electionTimeout.Milliseconds(),
		})
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.Start(ctx); err != nil {
			return fmt.Errorf("start %s: %w", s.name, err)
		}
		systems = append(systems, &system{name: s.name, cluster: c, seen: map[string][]outage{}})
	}
	fmt.Printf("3 members, heartbeat %d ms, election timeout %d ms; a write every %s by each client. Times in ms.\n",
		heartbeat.Milliseconds(), electionTimeout.Milliseconds(), o.interval)
	for name := range strings.SplitSeq(o.events, ",") {
		e, ok := events[name]
		if !ok {
			return fmt.Errorf("no event %q; there are kill, stop and move", name)
		}
		for i := range o.n {
			for _, s := range systems {
				proc.Progress("%s: %s %d of %d", s.name, name, i+1, o.n)
				seen, err := s.measure(ctx, e, o.interval)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", s.name, name, err)
				}
				s.seen[name] = append(s.seen[name], seen)
			}
		}
		proc.Progress("")
		printEvent(e, name, systems)
	}
	return nil
}
