package transport

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// load is a set of expensive requests to a member: a fixed number, or as many as complete
// within loadTime.
type load struct {
	name     string
	short    bool // part of TestCrowd and of the short form of TestMemoryLimit
	json     bool // the other client also calls over JSON
	auth     bool // the fill function enables authentication
	restarts bool // whether the run function restarts the member
	files    int  // limit of the member's file descriptors, if not 0
	// minLimit is the lowest memory limit, in MiB, at which a member promises to withstand the load. It is set only
	// if the load stores more keys than a smaller member can index, or if a single request needs that much.
	minLimit int64
	fill     func(c *crowd) error // runs before the measurement; may be nil
	run      func(c *crowd)
}

// limit returns the memory limit, in MiB, of a member that gets only this load.
func (l load) limit() int64 { return max(512, l.minLimit) }

const (
	slowestCall = 250 * time.Millisecond // promised latency of the other client, on a machine that is otherwise idle
	loadTime    = 3 * time.Second        // duration of loads that repeat requests
	loadLimit   = 90 * time.Second       // timeout of a load
)

// etcd is the engine name of the etcd member that Keelson is compared with.
const etcd = "etcd"

func loads() []load {
	nothing := []load{
		{name: "nothing", run: (*crowd).linger},
	} // the latency of the other client without a load
	return slices.Concat(
		nothing,
		txnLoads(),
		gzipLoads(),
		rangeLoads(),
		watchLoads(),
		fanOutLoads(),
		upkeepLoads(),
		leaseLoads(),
		authLoads(),
		lockLoads(),
		jsonLoads(),
		frameLoads(),
		connectionLoads(),
		hoardingLoads(),
	)
}

// TestCrowd runs some of the workloads. It checks results that do not depend on timing: the member still
// runs, its anonymous memory stays below --memory-limit, and an ordinary client gets a response to every call.
func TestCrowd(t *testing.T) {
	for _, l := range loads() {
		if !l.short {
			continue
		}
		t.Run(l.name, func(t *testing.T) {
			o := l.against(t, keelson)
			if o.err != nil {
				t.Error(o.err)
			}
			if o.anonymous >= l.limit() {
				t.Errorf("peak anonymous memory is %d MiB, want less than the limit of %d MiB", o.anonymous, l.limit())
			}
		})
	}
}

// BenchmarkCrowd runs all loads, with etcd too if etcdVariable is set, and prints the table of
// docs/develop/transport-conformance.md.
func BenchmarkCrowd(b *testing.B) {
	engines := []string{keelson}
	if os.Getenv(etcdVariable) != "" {
		engines = []string{etcd, keelson}
	}
	fmt.Println(
		"\n| load | worst call, ms | machine, ms | p99, ms | CPU, s | memory, MiB | without files | limit | our responses | promise |\n|---|---|---|---|---|---|---|---|---|---|",
	)
	for _, l := range loads() {
		seen := map[string]outcome{}
		for _, engine := range engines {
			b.Run(l.name+"/"+engine, func(b *testing.B) {
				o := l.against(b, engine)
				seen[engine] = o
				b.ReportMetric(0, "ns/op") // removes this metric, which has no meaning here
				b.ReportMetric(float64(o.slowest.Milliseconds()), "ms-worst")
				b.ReportMetric(float64(o.p99.Milliseconds()), "ms-p99")
				b.ReportMetric(float64(o.peak), "MiB-peak")
				b.ReportMetric(o.cpu.Seconds(), "s-CPU")
				b.Logf("%s; error: %v", o.responses, o.err)
			})
		}
		if ours, ok := seen[keelson]; ok {
			cells := ours.cells()
			if theirs, ok := seen[etcd]; ok {
				for i, cell := range theirs.cells() {
					cells[i] = cell + " : " + cells[i]
				}
			}
			fmt.Printf("| %s | %s | %d | %s | %s |\n",
				l.name, strings.Join(cells, " | "), l.limit(), ours.responses, l.judge(ours))
		}
	}
}

// outcome holds the other client's latency and the member's memory use and CPU time.
type outcome struct {
	slowest, p99 time.Duration // latency of the other client's calls, which run one at a time
	peak         int64         // resident memory, MiB
	anonymous    int64         // the same without mapped files, since startup; see sampleInterval
	machine      time.Duration // longest delay of a process that only sleeps and syncs, see probe
	cpu          time.Duration
	responses    string
	err          error // the member has exited, or a call of the other client has failed
}

// cells returns the figures for the table.
func (o outcome) cells() []string {
	return strings.Fields(fmt.Sprintf("%d %d %d %.1f %d %d",
		o.slowest.Milliseconds(), o.machine.Milliseconds(), o.p99.Milliseconds(), o.cpu.Seconds(), o.peak, o.anonymous))
}

func (l load) judge(o outcome) string {
	var broken []string
	if o.err != nil {
		line, _, _ := strings.Cut(o.err.Error(), "\n")
		broken = append(broken, strings.ReplaceAll(line[:min(len(line), 120)], "|", "/"))
	}
	if o.slowest > slowestCall {
		broken = append(broken, "late")
	}
	if o.anonymous >= l.limit() {
		broken = append(broken, "memory")
	}
	if broken == nil {
		return "kept"
	}
	return "**broken**: " + strings.Join(broken, ", ")
}

// against runs the load on a new member.
func (l load) against(t testing.TB, engine string) outcome {
	t.Helper()
	m := startCluster(t, memberConfig{engine: engine, files: l.files, limit: l.limit()}, 1)[0]
	c, leave := newCrowd(t, m)
	defer leave()
	if l.fill != nil {
		if err := l.fill(c); err != nil {
			t.Fatalf("%s: fill: %v; it said:\n%s", engine, err, m.said)
		}
	}
	v, machine := other{Address: m.Plain, Token: c.token, JSON: l.json, Restarts: l.restarts}.start(t)
	before, err := m.usage()
	if err == nil {
		err = m.resetPeak()
	}
	if err != nil {
		t.Fatal(err)
	}
	c.victim = v
	l.run(c)
	o := outcome{err: v.finish(), responses: c.cuts()}
	after, err := m.usage()
	if died := m.died(); died != nil {
		o.err, after = died, *m.last.Load()
		t.Logf("%s said last:\n%s", engine, m.said)
	} else if err != nil {
		t.Fatal(err)
	}
	if failure := c.failure.Load(); failure != nil && o.err == nil {
		o.err = *failure
	}
	if l.restarts {
		before.CPUMicros = 0
	}
	o.peak, o.cpu = after.PeakRSS>>20, time.Duration(after.CPUMicros-before.CPUMicros)*time.Microsecond
	o.machine, o.anonymous = *machine, m.anonymous.Load()>>20
	all := slices.Sorted(slices.Values(v.took))
	o.slowest, o.p99 = all[len(all)-1], all[len(all)*99/100]
	return o
}

// quickly is a dial option that makes a client reconnect without the usual one-second pause.
var quickly = grpc.WithConnectParams(
	grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 10 * time.Millisecond, Multiplier: 1, MaxDelay: 10 * time.Millisecond},
		MinConnectTimeout: responseTimeout,
	},
)
