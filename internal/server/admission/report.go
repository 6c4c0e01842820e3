package admission

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

// Histogram counts wait times. Bucket i counts waits below Bound(i); the last bucket also counts all longer waits.
type Histogram struct {
	Buckets [18]int64
	Count   int64
	Sum     time.Duration
}

// Bound returns the upper bound of a bucket of a Histogram.
func Bound(bucket int) time.Duration { return 100 * time.Microsecond << bucket }

func (h *Histogram) add(d time.Duration) {
	h.Buckets[min(bits.Len64(uint64(d/Bound(0))), len(h.Buckets)-1)]++
	h.Count++
	h.Sum += d
}

// waited returns an upper bound on the wait time that only the given percentage of the client's tickets exceeded.
func (cl *client) waited(percent int64) time.Duration {
	a, b := &cl.counts[0], &cl.counts[1]
	longer := (a.started + b.started) * percent / 100
	for i := len(a.waits.Buckets) - 1; i >= 0; i-- {
		longer -= a.waits.Buckets[i] + b.waits.Buckets[i]
		if longer < 0 {
			return Bound(i)
		}
	}
	return 0
}

// LaneTotals holds a lane's statistics since startup.
type LaneTotals struct {
	Queued   int // number of tickets currently waiting
	Waits    Histogram
	Rejected [reasons]int64 // by Reason
}

// Totals returns the statistics indexed by Lane, and whether the limits file is invalid.
func (c *Controller) Totals() (_ []LaneTotals, limitsInvalid bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.totals
	for l := range lanes {
		for g := range gates {
			all[l].Queued += c.gates[g].lanes[l].tickets
		}
	}
	return all[:], c.limitsError != ""
}

// Report returns the response of Operations.Admission. The caller fills in the member's ID and name.
func (c *Controller) Report(now time.Time) *keelsonv1.AdmissionResponse {
	out := &keelsonv1.AdmissionResponse{FairQueueing: c.cfg.Fair, MaxQueueTimeMs: c.cfg.MaxQueueTime.Milliseconds()}
	totals, _ := c.Totals()
	for l, t := range totals {
		lane := &keelsonv1.AdmissionLane{Name: Lane(l).String(), Queued: int64(t.Queued), Waited: t.Waits.Count}
		for _, n := range t.Rejected {
			lane.Refused += n
		}
		out.Lanes = append(out.Lanes, lane)
	}
	c.reportClients(out, now)
	slices.SortFunc(out.Clients, func(a, b *keelsonv1.AdmissionClient) int {
		return cmp.Or(
			cmp.Compare(b.Refused, a.Refused),
			cmp.Compare(b.Queued, a.Queued),
			cmp.Compare(b.CostUs, a.CostUs),
			cmp.Compare(a.Name, b.Name),
		)
	})
	return out
}

// reportClients adds the clients and the limits to the given response.
func (c *Controller) reportClients(out *keelsonv1.AdmissionResponse, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	out.Seconds, out.LimitsError = now.Sub(c.counted[1]).Seconds(), c.limitsError
	for _, cl := range c.clients {
		a, b := &cl.counts[0], &cl.counts[1]
		out.Clients = append(out.Clients, &keelsonv1.AdmissionClient{
			Name: cl.name, CostUs: (a.cost + b.cost).Microseconds(), Queued: int64(cl.queued),
			WaitP50Us: cl.waited(50).Microseconds(), WaitP99Us: cl.waited(1).Microseconds(),
			Refused: a.rejected + b.rejected, Refusals: slices.Clone(cl.rejections),
		})
	}
	for _, r := range c.Rules() {
		out.Limits = append(out.Limits, r.report())
	}
}

func (r *Rule) report() *keelsonv1.Limit {
	l := &keelsonv1.Limit{
		Name:                  r.name,
		Match:                 r.match.text,
		RequestsPerSecond:     r.requests,
		WrittenBytesPerSecond: r.written,
		MaxWatchers:           r.watchers,
		Watchers:              r.use.watchers,
		MaxSizeBytes:          r.size,
		SizeBytes:             r.use.size,
		Refused:               r.use.rejected,
	}
	if r.hasLane {
		l.Priority = r.lane.String()
	}
	return l
}
