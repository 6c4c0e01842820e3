package etcdctl

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// perfLoads returns the writes per second and the number of clients for a load.
func perfLoads(name string) (perSecond, clients int) {
	switch name {
	case "m":
		return 1000, 200
	case "l":
		return 8000, 500
	case "xl":
		return 15000, 1000
	}
	return 150, 50
}

const (
	perfDuration   = 60 * time.Second
	perfKeyBytes   = 256
	perfValueBytes = 1024
)

func checkPerfCommand(c *ctl) *cobra.Command {
	return c.loadCommand(
		"perf [options]",
		"Checks whether the cluster sustains a write load for a minute",
		"/etcdctl-check-perf/",
		c.checkPerf,
	)
}

// checkPerf writes at a constant rate for a minute or until interrupted. It then deletes the keys and prints a
// report.
func (c *ctl) checkPerf(cmd *cobra.Command, f *checkFlags, loadName string) error {
	perSecond, count := perfLoads(loadName)
	clients, _, err := c.connectMany(cmd, count)
	if err != nil {
		return err
	}
	ctx, _, stop := c.interruptible()
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, perfDuration)
	defer cancel()
	used, err := prefixInUse(ctx, clients[0], f.prefix)
	if err != nil {
		return err
	}
	if used {
		return failf(exitInput, "prefix %q has keys. Delete with 'etcdctl del --prefix %s' first", f.prefix, f.prefix)
	}

	start := c.Clock.Now()
	bar := c.startBar(int(perfDuration/time.Second), func() int {
		return int(c.Clock.Now().Sub(start).Round(time.Second) / time.Second)
	})
	l := load{
		clients: clients, clock: c.Clock, prefix: f.prefix, keyBytes: perfKeyBytes, valueBytes: perfValueBytes,
		requestLimit: checkStepLimit,
	}
	stats := l.run(ctx, &steadyPace{clock: c.Clock, interval: time.Second / time.Duration(perSecond), total: perfDuration})
	bar.finish()

	if err := c.cleanPerf(clients[0], f); err != nil {
		return err
	}
	if !perfVerdict(c.Stdout, &stats, perSecond) {
		return silent(exitError)
	}
	return nil
}

// cleanPerf deletes the test keys. A failed deletion is printed as part of the report rather than returned.
func (c *ctl) cleanPerf(client *clientv3.Client, f *checkFlags) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkStepLimit)
	defer cancel()
	resp, err := client.Delete(ctx, f.prefix, clientv3.WithPrefix())
	if err != nil {
		fmt.Fprintf(c.Stdout, "FAIL: Cleanup failed during key deletion: ERROR(%v)\n", err)
	} else if f.autoCompact {
		if err := c.checkCompact(client, resp.Header.Revision); err != nil {
			return err
		}
	}
	if f.autoDefrag {
		return c.checkDefragment(client)
	}
	return nil
}

// Thresholds that a cluster must meet to pass.
const (
	perfRateShare      = 0.9 // of the target
	perfSlowestSeconds = 0.5
	perfStddevSeconds  = 0.1
)

// perfVerdict prints the report and returns whether the check passed.
func perfVerdict(w io.Writer, s *loadStats, target int) bool {
	passed := printLoadErrors(w, s)
	judge := func(good bool, pass, fail string, value any) {
		text := pass
		if !good {
			text, passed = fail, false
		}
		fmt.Fprintf(w, text, value)
	}
	rate := s.perSecond()
	judge(rate/float64(target) > perfRateShare,
		"PASS: Throughput is %d writes/s\n", "FAIL: Throughput too low: %d writes/s\n", int(rate)+1)
	judge(s.slowest <= perfSlowestSeconds,
		"PASS: Slowest request took %fs\n", "Slowest request took too long: %fs\n", s.slowest)
	judge(s.stddev() <= perfStddevSeconds,
		"PASS: Stddev is %fs\n", "Stddev too high: %fs\n", s.stddev())
	if passed {
		fmt.Fprintln(w, "PASS")
	} else {
		fmt.Fprintln(w, "FAIL")
	}
	return passed
}
