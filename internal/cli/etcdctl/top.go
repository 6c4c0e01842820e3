package etcdctl

import (
	"context"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic/report"
)

func topCommand(c *ctl) *cobra.Command {
	var cluster, once bool
	var waiting waitingFlags
	f := topFlags{rows: 10}
	cmd := c.command("top", "Shows the busiest clients and keys", func(cmd *cobra.Command, _ []string) error {
		if orders[f.sort] == nil || f.rows < 1 {
			return badArguments("--sort must be cpu, requests, written, read or memory, and -n must be at least 1")
		}
		cfg, endpoints, err := c.oneByOne(cmd, &cluster, clientv3.WithSerializable())
		if err != nil {
			return err
		}
		if waiting.given() {
			return c.showWaiting(cfg, endpoints, waiting, f.rows)
		}
		if once || c.globals.writeOut != "simple" || !c.onTerminal() {
			return operate(
				c,
				cfg,
				endpoints,
				"top",
				askTop,
				func(all []*keelsonv1.TopResponse) error { return c.out.print(f.result(all, c.width())) },
			)
		}
		f.rowsGiven = cmd.Flags().Changed("rows")
		return liveTop{c, cfg, endpoints, &f}.run()
	})
	cmd.Long = `Shows the clients and keys that caused the most load in the last 30 to 60
seconds. On a terminal, the display refreshes until you press q.

The CPU column shows each row's estimated share of the member's CPU time.

Figures for clients are exact; figures for keys are based on all large requests
and a 1-in-16 sample of the others. Clients behind a proxy or load balancer all
appear under its address.`
	fs := cmd.Flags()
	fs.BoolVar(&cluster, "cluster", false, "show totals for all members of the cluster")
	fs.BoolVar(&once, "once", false, "print once and exit, even on a terminal")
	fs.BoolVar(&f.keys, "keys", false, "show the busiest keys")
	fs.StringVar(&f.sort, "sort", "cpu", "column to sort by: cpu, requests, written, read or memory")
	fs.IntVarP(&f.rows, "rows", "n", 10, "number of rows in each table")
	waiting.add(fs)
	return cmd
}

func askTop(ctx context.Context, o keelsonv1.OperationsClient, _ string) (*keelsonv1.TopResponse, error) {
	return o.Top(ctx, &keelsonv1.TopRequest{Limit: 1000})
}

func (f *topFlags) result(all []*keelsonv1.TopResponse, width int) *topResult {
	sum := report.Sum(all)
	report.Sort(sum, orders[f.sort])
	return &topResult{report.Top{Members: all, Sum: sum, Keys: f.keys, Rows: f.rows}, width}
}

type topFlags struct {
	keys bool
	sort string
	rows int

	rowsGiven bool // -n was given, so the tables are not shortened to fit the terminal
}

// orders maps the values of top's --sort flag to the corresponding sort keys.
var orders = map[string]func(w *keelsonv1.Work) int64{
	"cpu":      (*keelsonv1.Work).GetCpuUs,
	"requests": (*keelsonv1.Work).GetRequests,
	"written":  (*keelsonv1.Work).GetWrittenBytes,
	"read":     (*keelsonv1.Work).GetReadBytes,
	"memory":   (*keelsonv1.Work).GetMemoryBytes,
}

type topResult struct {
	report.Top
	width int
}

// value returns the individual response of each member.
func (a *topResult) value() any                                { return a.Members }
func (a *topResult) simple(w *simpleWriter)                    { w.printf("%s", a.Text(a.width)) }
func (a *topResult) table() (header []string, rows [][]string) { return a.Table() }

func (a *topResult) fields(w *fieldsWriter) {
	w.field("Seconds", a.Sum.Seconds)
	rows := func(name string, all []*keelsonv1.Work) {
		for _, one := range all {
			w.quoted(name, one.Name)
			w.field("Requests", one.Requests)
			w.field("WrittenBytes", one.WrittenBytes)
			w.field("ReadBytes", one.ReadBytes)
			w.field("CPUMicroseconds", one.CpuUs)
			w.field("Slow", one.Slow)
			w.field("Watchers", one.Watchers)
			w.blank()
		}
	}
	rows("Client", a.Sum.Clients)
	rows("Prefix", a.Sum.Groups)
	rows("Key", a.Sum.Keys)
}
