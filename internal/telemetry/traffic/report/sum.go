package report

import (
	"cmp"
	"math"
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
)

// Sum adds up the members' responses without modifying them, and sorts the busiest rows first.
//
// Each response covers that member's last 30 to 60 seconds. Its counts are scaled to the longest of these
// periods, so that a count divided by Seconds is the cluster's rate. Slow requests and large lists are
// rare events and are not scaled.
func Sum(members []*keelsonv1.TopResponse) *keelsonv1.TopResponse {
	sum := &keelsonv1.TopResponse{Total: &keelsonv1.Work{}}
	for _, m := range members {
		sum.Seconds = max(sum.Seconds, m.Seconds)
		sum.SingleKeyLeases = max(sum.SingleKeyLeases, m.SingleKeyLeases) // each member has all leases
		sum.MemoryBudgetBytes += m.MemoryBudgetBytes
	}
	for _, m := range members {
		scale := max(sum.Seconds, 1) / max(m.Seconds, 1)
		add(sum.Total, cmp.Or(m.Total, &keelsonv1.Work{}), scale)
		sum.Clients = merge(sum.Clients, m.Clients, scale)
		sum.Groups = merge(sum.Groups, m.Groups, scale)
		sum.Keys = merge(sum.Keys, m.Keys, scale)
	}
	Sort(sum, (*keelsonv1.Work).GetCpuUs)
	return sum
}

// Sort sorts clients, groups and keys by the given measure, in descending order.
func Sort(a *keelsonv1.TopResponse, by func(*keelsonv1.Work) int64) {
	for _, rows := range [][]*keelsonv1.Work{a.Clients, a.Groups, a.Keys} {
		slices.SortFunc(rows, func(x, y *keelsonv1.Work) int {
			return cmp.Or(cmp.Compare(by(y), by(x)), cmp.Compare(x.Name, y.Name))
		})
	}
}

func merge(to, from []*keelsonv1.Work, scale float64) []*keelsonv1.Work {
	byName := map[string]*keelsonv1.Work{}
	for _, w := range to {
		byName[w.Name] = w
	}
	for _, w := range from {
		row := byName[w.Name]
		if row == nil {
			row = &keelsonv1.Work{Name: w.Name, UserAgent: w.UserAgent}
			to = append(to, row)
		}
		add(row, w, scale)
	}
	return to
}

func add(to, w *keelsonv1.Work, scale float64) {
	scaled := func(n int64) int64 { return int64(math.Round(float64(n) * scale)) }
	to.Puts += scaled(w.Puts)
	to.Txns += scaled(w.Txns)
	to.Deletes += scaled(w.Deletes)
	to.Gets += scaled(w.Gets)
	to.Lists += scaled(w.Lists)
	to.Leases += scaled(w.Leases)
	to.Watches += scaled(w.Watches)
	to.Others += scaled(w.Others)
	to.Requests += scaled(w.Requests)
	to.WrittenBytes += scaled(w.WrittenBytes)
	to.ReadBytes += scaled(w.ReadBytes)
	to.CpuUs += scaled(w.CpuUs)
	to.Slow += w.Slow
	to.LargeLists += w.LargeLists
	to.LargeListKeys += w.LargeListKeys
	to.MemoryBytes += w.MemoryBytes
	to.Watchers += w.Watchers
	to.KeyWatchers += w.KeyWatchers
}

// Share returns the first argument as a percentage of the second. The result is capped at 100, because estimates
// can exceed the total.
func Share(part, all int64) int64 { return min(part*100/max(all, 1), 100) }
