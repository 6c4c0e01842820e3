package cluster

import (
	"fmt"
	"slices"
	"time"

	"keelson/bench/internal/load"
)

// row holds the results of all turns for one system under one load.
type row struct {
	rates     []float64 // requests per second, by turn
	completed int
	took      [load.Kinds][]time.Duration
	errors    int
	lastError error
	moved     int // turns in which the leader changed

	servers, leader, clients time.Duration // CPU
	peakResident, anonymous  int64
}

func (r *row) add(res *load.Result, u *usage, moved bool) {
	n := res.Completed()
	r.rates = append(r.rates, float64(n)/res.Elapsed.Seconds())
	r.completed += n
	for k := range r.took {
		r.took[k] = append(r.took[k], res.Took[k]...)
	}
	r.errors += res.Errors
	if res.LastError != nil {
		r.lastError = res.LastError
	}
	if moved {
		r.moved++
	}
	for _, cpu := range u.servers {
		r.servers += cpu
	}
	r.leader += u.servers[u.leader]
	r.clients += u.clients
	r.peakResident, r.anonymous = max(r.peakResident, u.peakResident), max(r.anonymous, u.anonymous)
}

// rate returns the median request rate over all turns.
func (r *row) rate() float64 {
	slices.Sort(r.rates)
	n := len(r.rates)
	return (r.rates[(n-1)/2] + r.rates[n/2]) / 2
}

func (r *row) perRequest(cpu time.Duration) float64 {
	return load.Us(cpu) / float64(max(r.completed, 1))
}

func printHead() {
	fmt.Printf("%-10s %8s %15s %8s %8s %8s  %9s %9s %9s  %9s %9s\n",
		"", "requests", "", "p50", "p99", "p99.9", "CPU us", "leader's", "clients'", "peak RSS", "anonymous")
	fmt.Printf("%-10s %8s %15s %8s %8s %8s  %9s %9s %9s  %9s %9s\n",
		"", "per s", "(worst-best)", "ms", "ms", "ms", "/request", "part", "CPU us", "MB", "MB")
}

func printRows(w workload, systems []*system, rows []row) {
	fmt.Println(w.name)
	kinds := []int{put}
	if w.gets > 0 {
		kinds = []int{get}
	}
	if w.gets > 0 && w.gets < 100 {
		kinds = []int{get, put}
	}
	for i, s := range systems {
		printRow(s.name, &rows[i], kinds)
	}
	if len(rows) == 2 {
		printRatios(&rows[0], &rows[1], kinds[0])
	}
	for i, s := range systems {
		if r := &rows[i]; r.errors > 0 {
			fmt.Printf("  ! %s: %d requests failed, the last with: %v\n", s.name, r.errors, r.lastError)
		}
		if r := &rows[i]; r.moved > 0 {
			fmt.Printf("  ! %s: the leader changed in %d turns\n", s.name, r.moved)
		}
	}
}

func printRow(name string, r *row, kinds []int) {
	rate := r.rate() // sorts
	for n, k := range kinds {
		t := r.took[k]
		latency := fmt.Sprintf(
			"%8.2f %8.2f %8.2f",
			load.Ms(load.Quantile(t, 0.5)),
			load.Ms(load.Quantile(t, 0.99)),
			load.Ms(load.Quantile(t, 0.999)),
		)
		if n > 0 {
			fmt.Printf("  %-8s %8s %15s %s\n", "", "", "its puts", latency)
			continue
		}
		fmt.Printf(
			"  %-8s %8.0f %15s %s  %9.1f %9.1f %9.1f  %9.0f %9.0f\n",
			name,
			rate,
			fmt.Sprintf("(%.0f-%.0f)", r.rates[0], r.rates[len(r.rates)-1]),
			latency,
			r.perRequest(
				r.servers,
			),
			r.perRequest(r.leader),
			r.perRequest(r.clients),
			load.MB(r.peakResident),
			load.MB(r.anonymous),
		)
	}
}

// printRatios prints the ratios of Keelson's figures to etcd's.
func printRatios(a, b *row, kind int) {
	latency := func(q float64) float64 {
		return float64(load.Quantile(a.took[kind], q)) / float64(load.Quantile(b.took[kind], q))
	}
	fmt.Printf("  %-8s %8s %15s %8s %8s %8s  %9s %9s %9s  %9s %9s\n", "ratio", times(a.rate()/b.rate()), "",
		times(latency(0.5)), times(latency(0.99)), times(latency(0.999)),
		times(a.perRequest(a.servers)/b.perRequest(b.servers)), times(a.perRequest(a.leader)/b.perRequest(b.leader)),
		times(a.perRequest(a.clients)/b.perRequest(b.clients)),
		times(float64(a.peakResident)/float64(b.peakResident)), times(float64(a.anonymous)/float64(b.anonymous)))
}

func times(ratio float64) string { return fmt.Sprintf("x%.2f", ratio) }
