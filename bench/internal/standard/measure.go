package standard

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"keelson/bench/internal/floor"
	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// stuckLimit is the time per round after which a row fails, so that a server that stops responding ends the run.
const stuckLimit = 5 * time.Minute

// cluster is the cluster of one system.
type cluster struct {
	name string
	*proc.Cluster
}

// usage is what the members of a cluster have used since they started.
type usage struct {
	cpu      time.Duration
	switches int64
}

func (c *cluster) usage() (usage, error) {
	var sum usage
	for _, m := range c.Members {
		used, err := m.Used()
		if err != nil {
			return sum, err
		}
		switches, err := m.Switches()
		if err != nil {
			return sum, err
		}
		sum.cpu += used.CPU
		sum.switches += switches
	}
	return sum, nil
}

// anonymousMB returns the mean anonymous memory of the members.
func (c *cluster) anonymousMB() (float64, error) {
	var sum int64
	for _, m := range c.Members {
		sample, err := m.Sample()
		if err != nil {
			return 0, err
		}
		sum += sample.Anonymous
	}
	return load.MB(sum) / float64(len(c.Members)), nil
}

// settle waits until the cluster has used less than a tenth of a core during one step, and returns its usage. It gives
// up after 20 steps.
func (c *cluster) settle(ctx context.Context, step time.Duration) (usage, error) {
	last, err := c.usage()
	if err != nil || step == 0 {
		return last, err
	}
	for range 20 {
		if err := load.Sleep(ctx, step); err != nil {
			return last, err
		}
		now, err := c.usage()
		if err != nil || now.cpu-last.cpu < step/10 {
			return now, err
		}
		last = now
	}
	return last, nil
}

// runStage starts the clusters of a stage, and adds its rows to the results. A row that fails does not end the stage.
func (b *bench) runStage(ctx context.Context, st stage, res *Results) error {
	proc.Progress("%s: starting the clusters", st.name)
	defer proc.Progress("")
	dir := filepath.Join(b.dir, st.name)
	settings, err := stageSettings(st, dir)
	if err != nil {
		return err
	}
	var clusters []*cluster
	for _, p := range b.programs {
		c, err := proc.NewTLSCluster(p.path, filepath.Join(dir, p.name), b.Members, settings)
		if err != nil {
			return err
		}
		defer c.Close()
		clusters = append(clusters, &cluster{p.name, c})
		if err := b.startCluster(ctx, st, clusters[len(clusters)-1]); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	var bare *cluster
	if slices.ContainsFunc(st.rows, func(r row) bool { return r.floor != 0 }) {
		c, err := floor.Start(filepath.Join(dir, floorSystem), b.disk)
		if err != nil {
			return err
		}
		defer c.Close()
		bare = &cluster{floorSystem, c}
	}
	for _, r := range st.rows {
		proc.Progress("%s", r.name)
		figures, err := b.measureRow(ctx, r, clusters, bare)
		proc.Progress("")
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			res.Failed = append(res.Failed, fmt.Sprintf("%s: %v", r.name, err))
			fmt.Fprintf(b.progress, "%-24s failed: %v\n", r.name, err)
			continue
		}
		result := Row{Name: r.name, Title: r.title, Paced: r.paced || r.long, Systems: figures}
		res.Rows = append(res.Rows, result)
		fmt.Fprintln(b.progress, result.line())
	}
	return nil
}

// stageSettings creates a stage's directory, and returns the settings that all its members have in common.
func stageSettings(st stage, dir string) (proc.Settings, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	settings := proc.Settings{"quota-backend-bytes": 8 << 30, "enable-pprof": true}
	if st.settings == nil {
		return settings, nil
	}
	more, err := st.settings(dir)
	maps.Copy(settings, more)
	return settings, err
}

func (b *bench) startCluster(ctx context.Context, st stage, c *cluster) error {
	ctx, cancel := context.WithTimeout(ctx, stuckLimit)
	defer cancel()
	for _, m := range c.Members {
		m.Disk = b.disk
	}
	if err := c.Start(ctx); err != nil || st.fill == nil {
		return err
	}
	s := b.newSession(row{}, c)
	defer s.close()
	return st.fill(ctx, s)
}

func (b *bench) newSession(r row, c *cluster) *session {
	return &session{plan: &b.Plan, row: r, members: c.Members}
}

// measureRow measures one row with the first member of each cluster as its leader. The bare cluster is the floor.
func (b *bench) measureRow(
	ctx context.Context,
	r row,
	clusters []*cluster,
	bare *cluster,
) (map[string]*Figures, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(b.Rounds+1)*stuckLimit)
	defer cancel()
	for _, c := range clusters {
		if err := c.MakeLeader(ctx, 0); err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
	}
	measure := b.measureTurns
	if r.idle {
		measure = b.measureIdle
	}
	measured := clusters
	if r.floor != 0 {
		measured = append(slices.Clone(clusters), bare)
	}
	figures, err := measure(ctx, r, measured)
	if err != nil {
		return nil, err
	}
	for _, c := range clusters {
		place, _, err := c.Leader(ctx)
		if err == nil && place != 0 {
			err = errors.New("the leader changed during the measurement")
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return figures, nil
}

// turnFunc runs the load of one turn, and adds the latency of every operation to took.
type turnFunc func(ctx context.Context, took *load.Histogram) error

// contender is a cluster during one row.
type contender struct {
	*cluster
	tally
	turn    turnFunc
	settled usage // at the end of the previous turn
}

func (b *bench) measureTurns(ctx context.Context, r row, clusters []*cluster) (map[string]*Figures, error) {
	var all []*contender
	for _, c := range clusters {
		s := b.newSession(r, c)
		defer s.close()
		next, err := b.warmUp(ctx, s, c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
		all = append(all, next)
	}
	// The first cluster has been idle while the others were filled, and must not be charged for that time.
	for _, c := range all {
		var err error
		c.settled, err = c.usage()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
	}
	for round := range b.Rounds {
		// The order rotates, so that no system always goes first.
		for i := range all {
			c := all[(round+i)%len(all)]
			if err := b.takeTurn(ctx, r, c); err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}
	figures := map[string]*Figures{}
	for _, c := range all {
		figures[c.name] = c.figures()
	}
	return figures, b.profile(ctx, r, all[0])
}

// warmUp connects the clients of a row, and runs one turn that is not measured.
func (b *bench) warmUp(ctx context.Context, s *session, c *cluster) (*contender, error) {
	turn, err := b.connect(ctx, s, c.name)
	if err != nil {
		return nil, err
	}
	if err := turn(ctx, new(load.Histogram)); err != nil {
		return nil, err
	}
	_, err = c.settle(ctx, b.Settle)
	return &contender{cluster: c, turn: turn}, err
}

func (b *bench) connect(ctx context.Context, s *session, system string) (turnFunc, error) {
	if s.row.turns != nil {
		return s.row.turns(ctx, s)
	}
	operation := s.row.operation
	if system == floorSystem {
		operation = floorRequests
	}
	op, err := operation(ctx, s)
	burst := load.Burst{Clients: s.row.clients, Length: b.Turn}
	if s.row.paced {
		burst.Interval = pacedInterval
	}
	if s.row.paced || s.row.clients > 100 {
		burst.Length *= 2 // otherwise a client would send only a few requests
	}
	return func(ctx context.Context, took *load.Histogram) error { return burst.Run(ctx, op, took) }, err
}

func floorRequests(ctx context.Context, s *session) (load.Operation, error) {
	conn, err := floor.Dial(ctx, s.member(0))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	return load.Timed(func(context.Context, int) error { return conn.Call(s.row.floor) }), nil
}

func (b *bench) takeTurn(ctx context.Context, r row, c *contender) error {
	from, err := c.usage()
	if err != nil {
		return err
	}
	counted := c.took.N()
	begin := time.Now()
	if err := c.turn(ctx, &c.took); err != nil {
		return err
	}
	c.elapsed += time.Since(begin)
	if r.long {
		from = c.settled
		c.memory, err = c.anonymousMB()
		if err != nil {
			return err
		}
	}
	c.settled, err = c.settle(ctx, b.Settle)
	c.add(from, c.settled, float64(c.took.N()-counted))
	return err
}

// profile keeps a cluster busy while it saves a CPU profile of each member, if profiles were requested.
func (b *bench) profile(ctx context.Context, r row, c *contender) error {
	if b.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(b.profiles, 0o755); err != nil {
		return err
	}
	saved := make(chan error, 1)
	go func() {
		saved <- load.Each(len(c.Members), len(c.Members), func(i int) error {
			profile, err := c.Members[i].CPUProfile(ctx, 8*time.Second)
			if err != nil {
				return err
			}
			name := fmt.Sprintf("%s.%s.pprof", strings.ReplaceAll(r.name, "/", "-"), c.Members[i].Name)
			return os.WriteFile(filepath.Join(b.profiles, name), profile, 0o644)
		})
	}()
	for len(saved) == 0 {
		if err := c.turn(ctx, new(load.Histogram)); err != nil {
			return err
		}
	}
	return <-saved
}

// tally adds up the turns of one system in one row.
type tally struct {
	used       usage
	operations float64
	rounds     []float64 // CPU microseconds per operation
	elapsed    time.Duration
	took       load.Histogram
	memory     float64
}

func (t *tally) add(from, to usage, operations float64) {
	t.used.cpu += to.cpu - from.cpu
	t.used.switches += to.switches - from.switches
	t.operations += operations
	t.rounds = append(t.rounds, rounded(load.Us(to.cpu-from.cpu)/operations))
}

// figures returns totals rather than medians, because a median would hide work that only some turns have, such as
// garbage collections and checkpoints.
func (t *tally) figures() *Figures {
	f := &Figures{
		CPU:      rounded(load.Us(t.used.cpu) / t.operations),
		RoundCPU: t.rounds,
		Switches: rounded(float64(t.used.switches) / t.operations),
		P50:      rounded(load.Ms(t.took.Quantile(0.5))),
		P99:      rounded(load.Ms(t.took.Quantile(0.99))),
		Memory:   rounded(t.memory),
	}
	if t.elapsed > 0 {
		f.Rate = rounded(t.operations / t.elapsed.Seconds())
	}
	return f
}
