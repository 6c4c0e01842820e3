package compare

import (
	"bytes"
	"fmt"
)

// overviewRows are the workloads in the overview chart, with their titles.
var overviewRows = []struct{ work, name string }{
	{"kubernetes/running", "a large Kubernetes cluster"},
	{"put-256/1000-clients", "write, 1000 clients"},
	{"keys/get-linearizable-1000-clients", "linearizable read, 1000 clients"},
	{"keys-1m/list-limit-500", "list 500 of a million keys"},
	{"watch/fan-out-1000-on-1000-streams", "event for 1000 watchers"},
	{"lease/keepalive-1000-streams", "lease renewal, 1000 clients"},
	{"three/put-leader-1000-clients", "write to three members"},
	{"keys-1m/restart", "restart with a million keys"},
}

const (
	overviewWidth  = 760
	overviewRow    = 30
	overviewTop    = 64
	overviewLeft   = 250 // left edge of the bars
	overviewRight  = 70  // space reserved for the figures
	overviewStyles = `<style>
text{font:14px system-ui,-apple-system,"Segoe UI",sans-serif;fill:#1f2328}
.title{font-weight:600;font-size:16px}
.note{fill:#656d76}
.etcd{fill:#d8dee4}
.keelson{fill:#1a7f8e}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.note{fill:#8d96a0}.etcd{fill:#30363d}.keelson{fill:#3fb6c8}}
</style>
`
)

// overview draws a summary chart of Keelson's CPU time as a share of etcd's. Workloads that did
// not run have no row.
func (r *report) overview() []byte {
	var rows bytes.Buffer
	y, full := overviewTop, float64(overviewWidth-overviewLeft-overviewRight)
	for _, row := range overviewRows {
		for i := range r.Works {
			s, ok := r.Works[i].ratio(cpu)
			if r.Works[i].Name != row.work || !ok {
				continue
			}
			share := fmt.Sprintf("%.0f %%", 100*s.Median)
			if s.Median < 0.01 {
				share = fmt.Sprintf("%.1f %%", 100*s.Median)
			}
			text(&rows, overviewLeft-12, y+15, "end", row.name)
			fmt.Fprintf(&rows, `<rect class="etcd" x="%d" y="%d" width="%.0f" height="20" rx="3"/>`+"\n", overviewLeft, y, full)
			fmt.Fprintf(
				&rows,
				`<rect class="keelson" x="%d" y="%d" width="%.1f" height="20" rx="3"/>`+"\n",
				overviewLeft,
				y,
				max(full*min(s.Median, 1), 2),
			)
			text(&rows, overviewWidth-overviewRight+12, y+15, "start", share)
			y += overviewRow
		}
	}
	var b bytes.Buffer
	fmt.Fprintf(
		&b,
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%d" height="%d">`+"\n",
		overviewWidth,
		y+4,
		overviewWidth,
		y+4,
	)
	b.WriteString(overviewStyles)
	fmt.Fprintf(&b, `<text class="title" x="%d" y="22">Processor time of the server</text>`+"\n", overviewLeft)
	fmt.Fprintf(&b, `<text class="note" x="%d" y="44">Keelson as a share of etcd</text>`+"\n", overviewLeft)
	b.Write(rows.Bytes())
	b.WriteString("</svg>\n")
	return b.Bytes()
}
