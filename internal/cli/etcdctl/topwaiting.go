package etcdctl

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/texttable"
)

// waitingFlags holds the flags for `top --waiting`.
type waitingFlags struct {
	waiting bool
	explain string
}

func (f *waitingFlags) add(fs *pflag.FlagSet) {
	fs.BoolVar(&f.waiting, "waiting", false, "show which clients are being queued or rejected, and exit")
	fs.StringVar(&f.explain, "explain", "", "show this client's most recently rejected requests")
}

func (f *waitingFlags) given() bool { return f.waiting || f.explain != "" }

func (c *ctl) showWaiting(cfg clientv3.Config, endpoints []string, f waitingFlags, rows int) error {
	return operate(c, cfg, endpoints, "top --waiting",
		func(ctx context.Context, o keelsonv1.OperationsClient, _ string) (*keelsonv1.AdmissionResponse, error) {
			return o.Admission(ctx, &keelsonv1.AdmissionRequest{})
		},
		func(all []*keelsonv1.AdmissionResponse) error {
			return c.out.print(waitingResult{all, f.explain, rows})
		})
}

// waitingResult shows each member separately, because each has its own queues and limits.
type waitingResult struct {
	members []*keelsonv1.AdmissionResponse
	explain string // substring that selects clients by name
	rows    int
}

func (a waitingResult) value() any { return a.members }

func admissionMember(m *keelsonv1.AdmissionResponse) string {
	return cmp.Or(m.MemberName, fmt.Sprintf("%x", m.MemberId))
}

func (a waitingResult) simple(w *simpleWriter) {
	for i, m := range a.members {
		if i > 0 {
			w.printf("\n")
		}
		var queued []string
		for _, l := range m.Lanes {
			queued = append(queued, humanize.Comma(l.Queued)+" "+l.Name)
		}
		if m.FairQueueing {
			w.printf(
				"%s: queued now: %s; clients of the last %.0f s\n",
				admissionMember(m),
				strings.Join(queued, ", "),
				m.Seconds,
			)
		} else {
			w.printf("%s: nothing is queued with --fair-queueing=false\n", admissionMember(m))
		}
		if rows, left := a.tableOf(m); len(rows) > 1 {
			w.printf("\n%s", texttable.Align(rows, left...))
		} else if a.explain != "" {
			w.printf("No requests were rejected from clients whose name contains %q.\n", a.explain)
		}
		if len(m.Limits) > 0 && a.explain == "" {
			w.printf("\n%s", texttable.Align(limitRows(m.Limits), 0, 2, 3))
		}
		if m.LimitsError != "" {
			w.printf("\nThe limits file is invalid and is ignored until it is fixed: %s\n", m.LimitsError)
		}
	}
}

func (a waitingResult) table() (header []string, rows [][]string) {
	for _, m := range a.members {
		own, _ := a.tableOf(m)
		header = append([]string{"MEMBER"}, own[0]...)
		for _, row := range own[1:] {
			rows = append(rows, append([]string{admissionMember(m)}, row...))
		}
	}
	return header, rows
}

// tableOf returns a member's table, including the header row, and the indexes of its left-aligned columns.
func (a waitingResult) tableOf(m *keelsonv1.AdmissionResponse) (rows [][]string, left []int) {
	if a.explain != "" {
		rows = [][]string{{"TIME (UTC)", "CLIENT", "REQUEST", "COST", "BECAUSE"}}
		for _, cl := range m.Clients {
			for _, r := range cl.Refusals {
				if strings.Contains(cl.Name, a.explain) {
					rows = append(
						rows,
						[]string{
							time.UnixMilli(r.UnixMs).UTC().Format("15:04:05.000"),
							cl.Name,
							r.Request,
							microseconds(r.CostUs),
							r.Text,
						},
					)
				}
			}
		}
		return rows, []int{0, 1, 2, 4}
	}
	var cost int64
	for _, cl := range m.Clients {
		cost += cl.CostUs
	}
	rows = [][]string{{"CLIENT", "SHARE", "QUEUED", "WAIT P50", "P99", "REFUSED", "BECAUSE"}}
	for _, cl := range m.Clients[:min(len(m.Clients), a.rows)] {
		because := ""
		if cl.Refused > 0 && len(cl.Refusals) > 0 {
			because = cl.Refusals[0].Text
		}
		rows = append(rows, []string{
			cl.Name, fmt.Sprintf("%d %%", cl.CostUs*100/max(cost, 1)), humanize.Comma(cl.Queued),
			microseconds(cl.WaitP50Us), microseconds(cl.WaitP99Us), humanize.Comma(cl.Refused), because,
		})
	}
	return rows, []int{0, 6}
}

func microseconds(n int64) string {
	switch {
	case n == 0:
		return "-"
	case n < 10_000:
		return fmt.Sprintf("%.2g ms", float64(n)/1000)
	case n < 1_000_000:
		return fmt.Sprintf("%d ms", n/1000)
	}
	return fmt.Sprintf("%.3g s", float64(n)/1e6)
}

func limitRows(limits []*keelsonv1.Limit) [][]string {
	rows := [][]string{{"LIMIT", "REFUSED", "FOR", "ALLOWS"}}
	for _, l := range limits {
		var allows []string
		add := func(set bool, format string, args ...any) {
			if set {
				allows = append(allows, fmt.Sprintf(format, args...))
			}
		}
		add(l.RequestsPerSecond > 0, "%d requests/s", l.RequestsPerSecond)
		add(l.WrittenBytesPerSecond > 0, "%s/s", humanize.Bytes(uint64(l.WrittenBytesPerSecond)))
		add(l.MaxWatchers > 0, "%d watchers (has %d)", l.MaxWatchers, l.Watchers)
		add(l.MaxSizeBytes > 0, "%s (has %s)", humanize.Bytes(uint64(l.MaxSizeBytes)), humanize.Bytes(uint64(l.SizeBytes)))
		add(l.Priority != "", "%s lane", l.Priority)
		rows = append(rows, []string{l.Name, humanize.Comma(l.Refused), l.Match, cmp.Or(strings.Join(allows, ", "), "all")})
	}
	return rows
}

func (a waitingResult) fields(w *fieldsWriter) {
	for _, m := range a.members {
		for _, cl := range m.Clients {
			w.quoted("Member", admissionMember(m))
			w.quoted("Client", cl.Name)
			w.field("CostMicroseconds", cl.CostUs)
			w.field("Queued", cl.Queued)
			w.field("WaitP50Microseconds", cl.WaitP50Us)
			w.field("WaitP99Microseconds", cl.WaitP99Us)
			w.field("Refused", cl.Refused)
			w.blank()
		}
	}
}
