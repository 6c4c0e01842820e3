package compare

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"keelson/bench/internal/load"
)

// report holds all results of a run. It is written as JSON.
type report struct {
	Label    string    `json:"label"`
	Begin    time.Time `json:"begin"`
	Took     string    `json:"took"`
	CPUs     int       `json:"cpus"`
	Rounds   int       `json:"rounds"`
	Duration string    `json:"duration"`
	Members  int       `json:"members"`
	Conns    int       `json:"connections"`
	Scale    float64   `json:"kubernetesScale"`
	// LoadBefore is the load average of the machine before the run.
	LoadBefore string       `json:"loadBefore"`
	Works      []workResult `json:"works"`
	Failed     []string     `json:"failed,omitempty"` // workloads that could not be measured, and why
}

// workResult holds the results of one workload, with Keelson's first and etcd's second.
type workResult struct {
	Name    string                 `json:"name"`
	Per     string                 `json:"per"`
	Took    string                 `json:"took"` // total time for all rounds of both systems
	Systems []systemResult         `json:"systems"`
	Ratios  map[metric]load.Spread `json:"ratios"`

	goals []goal
}

type systemResult struct {
	Name  string `json:"name"`
	Turns []turn `json:"turns"`
}

func (r *systemResult) values(m metric) []float64 {
	var v []float64
	for _, t := range r.Turns {
		if x, ok := t[m]; ok {
			v = append(v, x)
		}
	}
	return v
}

// metrics returns every metric that appears in any turn: first the table's columns, then the rest sorted by
// name.
func (w *workResult) metrics() []metric {
	found := map[metric]bool{}
	for _, s := range w.Systems {
		for _, t := range s.Turns {
			for m := range t {
				found[m] = true
			}
		}
	}
	var all []metric
	for _, m := range columns {
		if found[m] {
			all = append(all, m)
			delete(found, m)
		}
	}
	return append(all, slices.Sorted(maps.Keys(found))...)
}

func (w *workResult) ratio(m metric) (load.Spread, bool) {
	if len(w.Systems) < 2 {
		return load.Spread{}, false
	}
	return load.Ratio(w.Systems[0].values(m), w.Systems[1].values(m))
}

// print prints a table of the columns, and a line for each other metric.
func (w *workResult) print(out io.Writer) {
	var shown, others []metric
	for _, m := range w.metrics() {
		if slices.Contains(columns, m) {
			shown = append(shown, m)
		} else {
			others = append(others, m)
		}
	}
	line := func(name string, of func(m metric) string) {
		fmt.Fprintf(out, "  %-8s", name)
		for _, m := range shown {
			fmt.Fprintf(out, " %14s", of(m))
		}
		fmt.Fprintln(out)
	}
	fmt.Fprintf(out, "\n%s (per %s; %s)\n", w.Name, w.Per, w.Took)
	if len(shown) > 0 {
		line("", func(m metric) string { return string(m) })
		for i := range w.Systems {
			line(w.Systems[i].Name, func(m metric) string { return figures(w.Systems[i].values(m)) })
		}
		line("ratio", w.ratioText)
		line("spread", w.spreadText)
	}
	for _, m := range others {
		fmt.Fprintf(out, "  %-16s", m)
		for i := range w.Systems {
			fmt.Fprintf(out, "  %s %s", w.Systems[i].Name, figures(w.Systems[i].values(m)))
		}
		fmt.Fprintf(out, "  %s (%s)\n", w.ratioText(m), w.spreadText(m))
	}
}

func (w *workResult) ratioText(m metric) string {
	r, ok := w.ratio(m)
	if !ok {
		return "-"
	}
	return "x" + short(r.Median)
}

func (w *workResult) spreadText(m metric) string {
	r, ok := w.ratio(m)
	if !ok {
		return "-"
	}
	return short(r.Min) + ".." + short(r.Max)
}

// figures returns the median as text.
func figures(v []float64) string {
	if len(v) == 0 {
		return "-"
	}
	return short(load.SpreadOf(v).Median)
}

// short formats a number with three significant digits.
func short(x float64) string {
	switch a := math.Abs(x); {
	case a == 0:
		return "0"
	case a >= 100:
		return fmt.Sprintf("%.0f", x)
	case a >= 10:
		return fmt.Sprintf("%.1f", x)
	case a >= 0.1:
		return fmt.Sprintf("%.2f", x)
	case a >= 0.01:
		return fmt.Sprintf("%.3f", x)
	}
	return fmt.Sprintf("%.2g", x)
}

// printSummary prints a Markdown table with one row per workload.
func (r *report) printSummary(out io.Writer) {
	fmt.Fprintf(
		out,
		"\n| work | throughput | p50 | p99 | CPU per operation: ratio (spread), us | client CPU: ratio, us "+
			"| device: ratio, bytes | anonymous MB | other |\n|---|---|---|---|---|---|---|---|---|\n",
	)
	pair := func(w *workResult, m metric) string {
		if len(w.Systems[0].values(m)) == 0 {
			return ""
		}
		return figures(w.Systems[0].values(m)) + " : " + figures(w.Systems[1].values(m))
	}
	for i := range r.Works {
		w := &r.Works[i]
		other := ""
		for _, m := range w.metrics() {
			if !slices.Contains(columns, m) {
				if other != "" {
					other += "; "
				}
				other += fmt.Sprintf("%s %s", m, pair(w, m))
			}
		}
		fmt.Fprintf(
			out,
			"| %s | %s | %s | %s | %s (%s), %s | %s %s | %s %s | %s | %s |\n",
			w.Name,
			w.ratioText(rate),
			w.ratioText(p50),
			w.ratioText(p99),
			w.ratioText(
				cpu,
			),
			w.spreadText(cpu),
			pair(w, cpu),
			w.ratioText(client),
			pair(w, client),
			w.ratioText(written),
			pair(w, written),
			pair(w, anonymous),
			other,
		)
	}
}

// printGoals prints the goals with the measured values.
func (r *report) printGoals(out io.Writer) {
	fmt.Fprintf(out, "\n| work | figure | goal | seen (spread) | |\n|---|---|---|---|---|\n")
	for i := range r.Works {
		w := &r.Works[i]
		for _, g := range w.goals {
			seen, ok := w.ratio(g.of)
			if g.absolute {
				v := w.Systems[0].values(g.of)
				seen, ok = load.SpreadOf(v), len(v) > 0
			}
			if !ok {
				continue
			}
			reached, limit := seen.Median <= g.bound, "at most "
			if g.of.moreIsBetter() {
				reached, limit = seen.Median >= g.bound, "at least "
			}
			sign := pick(g.absolute, "", "x")
			fmt.Fprintf(out, "| %s | %s | %s%s%s | %s%s (%s..%s) | %s |\n", w.Name, g.of, limit, sign, short(g.bound),
				sign, short(seen.Median), short(seen.Min), short(seen.Max), pick(reached, "reached", "**not reached**"))
		}
	}
}

// save writes JSON and charts.
func (r *report) save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for i := range r.Works {
		w := &r.Works[i]
		w.Ratios = map[metric]load.Spread{}
		for _, m := range w.metrics() {
			if s, ok := w.ratio(m); ok {
				w.Ratios[m] = s
			}
		}
	}
	b, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, r.Label+".json"), b, 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, r.Label+".svg"), r.chart(), 0o644)
}
