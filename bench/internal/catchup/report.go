package catchup

import (
	"fmt"
	"time"

	"keelson/bench/internal/load"
)

// promisedRatio is the target for the p99 put latency while a member catches up, as a multiple of the p99
// latency before the catch-up.
const promisedRatio = 2

// report holds the results for one system. Its timestamps divide the run into three phases:
//
//	start ------ before ------ back ------ during ------ caughtUp ------ after ------ end
type report struct {
	fillTook                   time.Duration
	start, back, caughtUp, end time.Time
	samples                    []load.Sample
	snapshots                  float64 // number of snapshots that the member was sent

	senderBefore, senderPeak, receiverPeak int64 // anonymous memory
	leaderMoved                            bool
}

// between returns the latencies of the puts that were due within a window, and how many of
// them failed.
func (r *report) between(from, to time.Time) (took []time.Duration, failed int) {
	for _, s := range r.samples {
		switch {
		case s.Begin.Before(from) || !s.Begin.Before(to):
		case s.Err != nil:
			failed++
		default:
			took = append(took, s.Took())
		}
	}
	return took, failed
}

func (r *report) print(o *options) {
	took := r.caughtUp.Sub(r.back)
	fmt.Printf("  %-26s %.1f s, %.0f MB/s\n", "fill", r.fillTook.Seconds(), o.gb*1e3/r.fillTook.Seconds())
	how := fmt.Sprintf("by %.0f snapshot(s)", r.snapshots)
	if r.snapshots == 0 {
		how = "! WITHOUT a snapshot, from the log"
	}
	fmt.Printf(
		"  %-26s %.1f s from the start of its process, %.0f MB/s, %s\n",
		"caught up after",
		took.Seconds(),
		o.gb*1e3/took.Seconds(),
		how,
	)

	fmt.Printf("  %-26s %8s %8s %8s %8s %8s %8s\n", "puts at the leader, ms", "p50", "p90", "p99", "max", "puts", "failed")
	var before, during time.Duration
	for _, w := range []struct {
		name     string
		from, to time.Time
		p99      *time.Duration
	}{
		{"before", r.start, r.back, &before},
		{"during", r.back, r.caughtUp, &during},
		{"after", r.caughtUp, r.end, new(time.Duration)},
	} {
		d, failed := r.between(w.from, w.to)
		*w.p99 = load.Quantile(d, 0.99)
		fmt.Printf(
			"    %-24s %8.2f %8.2f %8.2f %8.2f %8d %8d\n",
			w.name,
			load.Ms(load.Median(d)),
			load.Ms(load.Quantile(d, 0.9)),
			load.Ms(*w.p99),
			load.Ms(load.Quantile(d, 1)),
			len(d),
			failed,
		)
	}
	ratio := float64(during) / float64(before)
	verdict := "met"
	if ratio > promisedRatio {
		verdict = "MISSED"
	}
	fmt.Printf("  %-26s %.2fx (target: at most %dx): %s\n", "p99 during / before", ratio, promisedRatio, verdict)
	fmt.Printf("  %-26s leader %.0f -> %.0f MB, member that catches up %.0f MB\n", "anonymous memory, peak",
		load.MB(r.senderBefore), load.MB(r.senderPeak), load.MB(r.receiverPeak))
	if r.leaderMoved {
		fmt.Println("  ! the leader changed during the run, so the leader's memory figures may not be the sender's")
	}
}
