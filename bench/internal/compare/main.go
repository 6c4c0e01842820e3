package compare

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"time"

	"keelson/bench/internal/proc"
)

type options struct {
	keelson, etcd, module string
	members               int
	clients, conns, value int
	duration              time.Duration
	rounds                int
	only                  *regexp.Regexp
	profiles              string
	results, label        string
	scale                 float64
	lean                  bool
	quick, huge, keep     bool
}

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	var only string
	flag.StringVar(&o.keelson, "keelson", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.etcd, "etcd", proc.BuildPeer, "etcd's server binary; 'build' builds it")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.IntVar(&o.members, "members", 1, "members of each cluster: 1 or 3 (the stage 'three' always has 3)")
	flag.IntVar(&o.clients, "clients", 0, "number of clients for the workloads that otherwise use 1, 64 and 1000")
	flag.IntVar(&o.conns, "conns", 100, "connections that clients share, at most one per client")
	flag.IntVar(&o.value, "value", 0, "value size in bytes for the workloads that otherwise use 256, 1024 and 16384")
	flag.DurationVar(&o.duration, "duration", 0, "measured time of a round (default 1.5s, quick 600ms)")
	flag.IntVar(&o.rounds, "rounds", 0, "rounds per system and workload (default 5, quick 2)")
	flag.StringVar(&only, "only", "", "run only the workloads whose stage/name matches this regular expression")
	flag.StringVar(
		&o.profiles,
		"pprof",
		"",
		"directory for a CPU profile of each server and work, taken in one more round",
	)
	flag.StringVar(&o.results, "results", "results", "directory for JSON and chart")
	flag.StringVar(&o.label, "label", "peer", "name of the result files")
	flag.BoolVar(&o.quick, "quick", false, "short rounds, small data")
	flag.BoolVar(&o.huge, "huge", false, "also ten million keys and 100,000 leases: some 20 minutes more, 10 GB of disk")
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	flag.BoolVar(&o.lean, "lean", false, "do not repeat the works through clientv3")
	flag.Float64Var(
		&o.scale,
		"scale",
		0,
		"size of the stage 'kubernetes': 1 is 100,000 pods, 5000 nodes and turns of 100s (default 1, quick 0.05)",
	)
	flag.Parse()
	var err error
	if o.only, err = regexp.Compile(only); err != nil {
		fmt.Fprintln(os.Stderr, "-only:", err)
		os.Exit(2)
	}
	if o.members != 1 && o.members != 3 {
		fmt.Fprintln(os.Stderr, "-members: 1 or 3")
		os.Exit(2)
	}
	if o.scale <= 0 {
		o.scale = pick(o.quick, 0.05, 1)
	}
	if o.rounds == 0 {
		o.rounds = pick(o.quick, 2, 5)
	}
	if o.duration == 0 {
		o.duration = pick(o.quick, 600*time.Millisecond, 1500*time.Millisecond)
	}
	os.Exit(proc.Main("peer", o.keep, o.run))
}

func pick[T any](first bool, a, b T) T {
	if first {
		return a
	}
	return b
}

// warmUp returns how long a load runs before measurement begins. This is enough for dozens of round trips of
// the slowest load on two CPUs.
func (o *options) warmUp() time.Duration { return min(o.duration/4, 300*time.Millisecond) }

func (o *options) run(ctx context.Context, dir string) error {
	etcd, err := proc.Peer(ctx, o.etcd, o.module, dir)
	if err != nil {
		return err
	}
	settings := proc.Settings{"enable-pprof": true}
	systems := []*system{
		{name: "keelson", bin: o.keelson, settings: settings, dir: dir, o: o, values: newValues()},
		{name: "etcd", bin: etcd, settings: settings, dir: dir, o: o, values: newValues()},
	}
	defer func() {
		for _, s := range systems {
			s.close()
		}
	}()
	r := &report{
		LoadBefore: proc.LoadAverage(),
		Label:      o.label,
		Begin:      time.Now().UTC(),
		CPUs:       runtime.NumCPU(),
		Rounds:     o.rounds,
		Duration:   o.duration.String(),
		Members:    o.members,
		Conns:      o.conns,
		Scale:      o.scale,
	}
	fmt.Printf(
		"Keelson and etcd on one machine of %d CPUs, in turns: %d rounds of %s each, clients on up to %d connections.\n",
		r.CPUs,
		o.rounds,
		o.duration,
		o.conns,
	)
	fmt.Printf("Load average of the machine before: %s.\n", r.LoadBefore)
	fmt.Printf(
		"CPU is the members' total per operation; the client is the load generator, which runs on the same CPUs.\n",
	)
	for _, st := range stages(o) {
		if err := o.stage(ctx, st, systems, r); err != nil {
			return fmt.Errorf("%s: %w", st.name, err)
		}
		if err := r.save(o.results); err != nil {
			return err
		}
	}
	if len(r.Works)+len(r.Failed) == 0 {
		return fmt.Errorf("no work matches %q", o.only)
	}
	r.Took = time.Since(r.Begin).Round(time.Second).String()
	r.printSummary(os.Stdout)
	r.printGoals(os.Stdout)
	if o.quick {
		fmt.Println("\nGoals are for the full form; lists and large key spaces are a fifth or a tenth of it here.")
	}
	fmt.Printf("\n%s in all; %s\n", r.Took, filepath.Join(o.results, o.label+".{json,svg}"))
	return r.save(o.results)
}

// stage starts new clusters, fills them, and runs the selected workloads of a stage.
func (o *options) stage(ctx context.Context, st stage, systems []*system, r *report) error {
	var works []work
	for _, w := range pick(o.lean, st.works, withClientv3(st.works)) {
		if o.only.MatchString(st.name + "/" + w.name) {
			works = append(works, w)
		}
	}
	if len(works) == 0 {
		return nil
	}
	for _, s := range systems {
		proc.Progress("%s: starting and filling %s", st.name, s.name)
		if err := s.fresh(ctx, st); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for _, w := range works {
		res := workResult{Name: st.name + "/" + w.name, Per: w.per, goals: w.goals}
		if w.per == "" {
			res.Per = "request"
		}
		for range systems {
			res.Systems = append(res.Systems, systemResult{})
		}
		rounds := o.rounds
		if w.rounds > 0 {
			rounds = min(rounds, w.rounds)
		}
		begin := time.Now()
		err := res.measure(ctx, w, systems, rounds)
		proc.Progress("")
		if err != nil && ctx.Err() != nil {
			return err
		}
		if err != nil {
			// Keep going, because the other workloads do not depend on this workload.
			fmt.Printf("\n%s failed: %v\n", res.Name, err)
			r.Failed = append(r.Failed, fmt.Sprintf("%s: %v", res.Name, err))
			continue
		}
		res.Took = time.Since(begin).Round(100 * time.Millisecond).String()
		r.Works = append(r.Works, res)
		res.print(os.Stdout)
		if err := o.profile(ctx, w, res.Name, systems); err != nil {
			return err
		}
	}
	for _, s := range systems {
		s.close()
	}
	return nil
}

// measure runs the rounds of a workload.
func (w *workResult) measure(ctx context.Context, of work, systems []*system, rounds int) error {
	for round := range rounds {
		for i, s := range systems {
			proc.Progress("%s: round %d of %d, %s", w.Name, round+1, rounds, s.name)
			t, err := of.run(ctx, s)
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			w.Systems[i].Name = s.name
			w.Systems[i].Turns = append(w.Systems[i].Turns, t)
		}
	}
	return nil
}
