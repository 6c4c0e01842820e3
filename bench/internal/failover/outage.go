package failover

import (
	"fmt"
	"math"
	"strings"
	"time"

	"keelson/bench/internal/load"
)

// outage is the result of one event.
type outage struct {
	probes, client view
	leader         time.Duration // time until a remaining member learned of the new leader
}

// view is the outage as seen by one client.
type view struct {
	next   time.Duration // from the event to the end of the first successful write that began after it
	gap    time.Duration // longest time after the event without a successful write completing
	failed int           // writes that failed
}

// see computes a view from the samples, which must be ordered by end time.
func see(samples []load.Sample, begin time.Time) view {
	var v view
	v.next, _ = next(samples, begin)
	last := begin
	for _, s := range samples {
		if s.Err != nil {
			v.failed++
			continue
		}
		v.gap = max(v.gap, s.End.Sub(last))
		last = s.End
	}
	return v
}

// next returns the time from the given start time until the completion of the first successful write that
// began after that time. Writes that began earlier do not count.
func next(samples []load.Sample, begin time.Time) (time.Duration, bool) {
	for _, s := range samples {
		if s.Err == nil && !s.Begin.Before(begin) {
			return s.End.Sub(begin), true
		}
	}
	return 0, false
}

func printEvent(e event, name string, systems []*system) {
	fmt.Printf("\n%s, %d times\n", e.title, len(systems[0].seen[name]))
	fmt.Printf("%-30s %31s   %15s   %s\n", "", "until the next write", "longest gap", "failed")
	fmt.Printf(
		"%-30s %7s %7s %7s %7s   %7s %7s   %s\n",
		"",
		"min",
		"median",
		"p90",
		"max",
		"median",
		"max",
		"writes/event",
	)
	for _, s := range systems {
		seen := s.seen[name]
		printViews(s.name+": probes", seen, func(o outage) view { return o.probes })
		printViews(s.name+": etcd's client", seen, func(o outage) view { return o.client })
		printTimes(s.name+": another leader is known", collect(seen, func(o outage) time.Duration { return o.leader }))
		fmt.Println()
	}
	if name == "kill" {
		printKills(systems)
	}
}

func printViews(title string, seen []outage, of func(outage) view) {
	printTimes(title, collect(seen, func(o outage) time.Duration { return of(o).next }))
	gaps := collect(seen, func(o outage) time.Duration { return of(o).gap })
	failed := 0
	for _, o := range seen {
		failed += of(o).failed
	}
	fmt.Printf(
		"   %7.0f %7.0f   %.1f\n",
		load.Ms(load.Median(gaps)),
		load.Ms(load.Quantile(gaps, 1)),
		float64(failed)/float64(len(seen)),
	)
}

func printTimes(title string, d []time.Duration) {
	fmt.Printf("%-30s %7.0f %7.0f %7.0f %7.0f", title, load.Ms(load.Quantile(d, 0)), load.Ms(load.Median(d)),
		load.Ms(load.Quantile(d, 0.9)), load.Ms(load.Quantile(d, 1)))
}

// printKills prints the failover time after every kill, and compares the median with the promised time.
func printKills(systems []*system) {
	for _, s := range systems {
		d := collect(s.seen["kill"], func(o outage) time.Duration { return o.probes.next })
		median := load.Median(d) // sorts
		var all []string
		for _, t := range d {
			all = append(all, fmt.Sprintf("%.0f", load.Ms(t)))
		}
		verdict := "met"
		if median > target {
			verdict = "MISSED"
		}
		low, high := medianBounds(d)
		if low <= target && target < high {
			verdict += ", though chance may have decided: more times (-n) tell"
		}
		fmt.Printf(
			"%s: %s\n  median %.0f ms (with 95 %% certainty %.0f to %.0f), "+
				"target at most election timeout + 2 heartbeats = %.0f ms: %s\n",
			s.name,
			strings.Join(all, " "),
			load.Ms(median),
			load.Ms(low),
			load.Ms(high),
			load.Ms(target),
			verdict,
		)
	}
}

// medianBounds returns the 95% confidence interval of the median, for any distribution. The number of values
// below the true median follows a binomial distribution with mean n/2 and a standard deviation of half the
// square root of n. The slice d must be sorted.
func medianBounds(d []time.Duration) (low, high time.Duration) {
	if len(d) == 0 {
		return 0, 0
	}
	n := float64(len(d))
	spread := 1.96 * math.Sqrt(n)
	return d[max(int((n-spread)/2), 0)], d[min(int(math.Ceil((n+spread)/2))-1, len(d)-1)]
}

func collect(seen []outage, of func(outage) time.Duration) []time.Duration {
	var all []time.Duration
	for _, o := range seen {
		all = append(all, of(o))
	}
	return all
}
