// Package standard is the benchmark that "make bench" runs. It compares Keelson with etcd in the shape that production
// has: three members, mutual TLS on all ports, and etcd's own client. docs/develop/bench.md describes the method.
//
// A stage starts a new cluster of each system, and measures some rows on them. The systems take short turns, because
// the speed of a shared machine changes from second to second. A turn ends only when its cluster is quiet again, so
// that background work is charged to the system that caused it and does not disturb the next one.
//
// rows.go lists the stages and rows, and requests.go, json.go, auth.go and idle.go implement their loads. measure.go
// runs the turns. results.go defines the JSON file of a run, and tables.go, chart.go and publish.go present it.
package standard

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"keelson/bench/internal/kube"
	"keelson/bench/internal/proc"
)

// These are the names of the systems.
const (
	keelson     = "keelson"
	etcd        = "etcd"
	before      = "before" // an earlier Keelson
	floorSystem = "floor"
)

// Plan holds the sizes and durations of a run.
type Plan struct {
	Members    int           `json:"members"`
	Rounds     int           `json:"rounds"`
	Turn       time.Duration `json:"turnNanoseconds"`   // doubled for paced rows and for hundreds of clients
	Settle     time.Duration `json:"settleNanoseconds"` // how long a cluster must be quiet before its turn ends
	SyncDelay  time.Duration `json:"syncDelayNanoseconds"`
	Keys       int           `json:"keys"`
	Conns      int           `json:"connections"` // the most that the clients of a row share
	Kubernetes kube.Size     `json:"kubernetes"`
	Periods    int           `json:"kubernetesPeriodsPerTurn"`
	IdleKeys   int           `json:"idleKeys"`
	IdleAfter  time.Duration `json:"idleAfterNanoseconds"`
	Only       string        `json:"only,omitempty"`
}

var defaultPlan = Plan{
	Members: 3,
	Rounds:  6,
	Turn:    250 * time.Millisecond,
	// etcd commits its database up to 100 ms after a write.
	Settle:    110 * time.Millisecond,
	Keys:      10_000,
	Conns:     100,
	Periods:   2,
	IdleKeys:  50_000,
	IdleAfter: time.Minute,
}

// program is a server binary that takes part in a run.
type program struct{ name, path string }

type options struct {
	plan                  Plan
	keelson, etcd, before string
	module                string
	out, profiles         string
	publish, keep         bool
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	o := options{plan: defaultPlan}
	flag.StringVar(&o.keelson, "keelson", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.etcd, "etcd", proc.BuildPeer, "etcd's server binary; 'build' builds it")
	flag.StringVar(&o.before, "before", "", "server binary of an earlier Keelson, to measure in the same run")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.StringVar(&o.plan.Only, "only", "", "run only the rows whose name matches this regular expression")
	flag.IntVar(&o.plan.Rounds, "rounds", o.plan.Rounds, "turns of each system in each row")
	flag.DurationVar(&o.plan.SyncDelay, "sync-delay", 0, "time to add to every sync of every system, such as 2ms")
	scale := flag.Float64("scale", 0.1, "size of the Kubernetes load, where 1 is 100,000 pods and 5000 nodes")
	flag.StringVar(&o.out, "out", "results/standard.json", "file for the results")
	flag.StringVar(&o.profiles, "pprof", "", "directory for CPU profiles of Keelson's members, taken in an extra turn")
	flag.BoolVar(&o.publish, "publish", false, "also rewrite the results page, the chart and the README's table")
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	list := flag.Bool("list", false, "list the rows and exit")
	flag.Parse()
	o.plan.Kubernetes = kube.Scaled(*scale)
	if *list {
		for _, st := range stages() {
			for _, r := range st.rows {
				fmt.Printf("%-24s %s\n", r.name, r.title)
			}
		}
		return
	}
	os.Exit(proc.Main("standard", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	switch {
	case runtime.GOOS != "linux":
		return errors.New("this benchmark reads the CPU time and memory of the servers from Linux")
	case o.plan.Rounds < 1:
		return errors.New("-rounds must be at least 1")
	case o.publish && o.plan.Only != "":
		return errors.New("-publish needs all rows, so it cannot be combined with -only")
	}
	etcdPath, err := proc.Peer(ctx, o.etcd, o.module, dir)
	if err != nil {
		return err
	}
	b := &bench{Plan: o.plan, dir: dir, profiles: o.profiles, keep: o.keep, progress: os.Stdout}
	b.programs = []program{{keelson, o.keelson}, {etcd, etcdPath}}
	if o.before != "" {
		b.programs = append(b.programs, program{before, o.before})
	}
	res, runErr := b.run(ctx)
	if res == nil {
		return runErr
	}
	fmt.Printf("\n%s", res.summary())
	if err := res.save(o.out); err != nil {
		return errors.Join(runErr, err)
	}
	fmt.Printf("\nThe run took %s. Its results are in %s.\n", time.Duration(res.Seconds)*time.Second, o.out)
	if runErr != nil || !o.publish {
		return runErr
	}
	return res.publish(repoRoot)
}

// bench is one run.
type bench struct {
	Plan
	programs      []program
	dir, profiles string
	keep          bool
	progress      io.Writer // receives a line for each row
	disk          *proc.SlowDisk
}

// run measures the selected rows. If some of them fail, it returns the results of the others along with an error.
func (b *bench) run(ctx context.Context) (*Results, error) {
	only, err := regexp.Compile(b.Only)
	if err != nil {
		return nil, fmt.Errorf("-only: %w", err)
	}
	if b.SyncDelay > 0 {
		b.disk, err = proc.NewSlowDisk(b.SyncDelay)
		if err != nil {
			return nil, err
		}
	}
	res, err := newResults(ctx, b.Plan, b.programs)
	if err != nil {
		return nil, err
	}
	for _, st := range stages() {
		st.keepRows(only)
		if len(st.rows) == 0 || ctx.Err() != nil {
			continue
		}
		if err := b.runStage(ctx, st, res); err != nil {
			res.Failed = append(res.Failed, fmt.Sprintf("%s: %v", st.name, err))
		}
		if !b.keep {
			os.RemoveAll(filepath.Join(b.dir, st.name))
		}
	}
	res.Seconds = int(time.Since(res.Begin).Seconds())
	switch {
	case ctx.Err() != nil:
		res.Failed = append(res.Failed, "the run was interrupted")
		return res, ctx.Err()
	case len(res.Failed) > 0:
		return res, errors.New(strings.Join(res.Failed, "\n"))
	case len(res.Rows) == 0:
		return nil, fmt.Errorf("no row matches %q; -list shows their names", b.Only)
	}
	return res, nil
}
