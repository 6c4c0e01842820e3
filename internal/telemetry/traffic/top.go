package traffic

import (
	"cmp"
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

// Top fills in the response with the activity of the last 30 to 60 seconds. The given limit applies
// separately to the clients, groups and keys. The held argument is the memory of each client, in bytes.
func (m *Meter) Top(limit int, held map[string]int64, to *keelsonv1.TopResponse) {
	clients, groups, keys := rows{}, rows{}, rows{}
	to.Seconds = m.collect(clients, groups, keys)
	var total row
	for name, r := range clients {
		total.add(&r.counts)
		total.watchers += r.watchers
		total.keyWatchers += r.keyWatchers
		to.Clients = append(to.Clients, r.clientMessage(name))
	}
	to.Total = total.clientMessage("")
	addMemory(to, held)
	to.Clients = busiestOrLargest(to.Clients, limit)
	to.Groups = busiest(estimates(groups), limit)
	to.Keys = busiest(estimates(keys), limit)
}

// addMemory sets the memory of the clients, and adds rows for those that hold memory but have sent no requests.
func addMemory(to *keelsonv1.TopResponse, held map[string]int64) {
	byName := map[string]*keelsonv1.Work{}
	for _, w := range to.Clients {
		byName[w.Name] = w
	}
	for name, bytes := range held {
		w := byName[name]
		if w == nil {
			w = &keelsonv1.Work{Name: name}
			to.Clients = append(to.Clients, w)
		}
		w.MemoryBytes = bytes
		to.Total.MemoryBytes += bytes
	}
}

// busiestOrLargest is like busiest, but gives a quarter of the rows to the remaining clients that hold the most
// memory. A client that has stopped reading uses no CPU time, but may be the one that an operator is looking for.
func busiestOrLargest(all []*keelsonv1.Work, limit int) []*keelsonv1.Work {
	rest := all[len(busiest(all, limit-limit/4)):]
	slices.SortStableFunc(rest, func(a, b *keelsonv1.Work) int { return cmp.Compare(b.MemoryBytes, a.MemoryBytes) })
	return busiest(all[:min(len(all), limit)], limit)
}

// collect adds up both windows, and returns the time that they cover.
func (m *Meter) collect(clients, groups, keys rows) (seconds float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.conns {
		m.current.take(c)
		if n := c.watchers.Load(); n > 0 {
			who := c.identity()
			r := clients.get(who.name)
			r.userAgent = who.userAgent
			r.watchers += n
			r.keyWatchers += n * c.keyWatches.Load() / max(c.watches.Load(), 1)
		}
	}
	for _, w := range []*window{m.previous, m.current} {
		for name, from := range w.clients {
			r := clients.get(name)
			r.add(&from.counts)
			r.userAgent = from.userAgent
		}
		w.groups.collect(groups)
		w.keys.collect(keys)
	}
	return m.clock.Now().Sub(m.previous.start).Seconds()
}

func (r *row) clientMessage(name string) *keelsonv1.Work {
	w := r.message(name)
	w.UserAgent, w.Watchers, w.KeyWatchers = r.userAgent, r.watchers, r.keyWatchers
	return w
}

// estimates converts groups or keys to messages. It omits rows that are extrapolated from a single sample.
func estimates(from rows) (all []*keelsonv1.Work) {
	for key, r := range from {
		if w := r.message(safetext.Key([]byte(key))); r.counts[samples] > 1 || w.Requests == 1 {
			all = append(all, w)
		}
	}
	return all
}

func busiest(all []*keelsonv1.Work, limit int) []*keelsonv1.Work {
	slices.SortFunc(all, func(a, b *keelsonv1.Work) int {
		return cmp.Or(cmp.Compare(b.CpuUs, a.CpuUs), cmp.Compare(b.Watchers, a.Watchers), cmp.Compare(a.Name, b.Name))
	})
	return all[:min(len(all), limit)]
}
