package traffic

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/telemetry/usage"
)

const (
	windowTime = 30 * time.Second
	maxClients = 1000
	// Others is the name for the least busy clients, when there are too many.
	Others = "(others)"
)

// Meter adds up the requests of all connections. It is safe for concurrent use.
type Meter struct {
	// Guard recovers panics that occur while counting. It may be nil. Set it before the first use.
	Guard *lifecycle.Guard
	// HideKeys turns off the counting by key and by group. Set it before the first use.
	HideKeys bool

	clock    clock.Clock
	grouping usage.Grouping
	slow     slowLog

	mu                sync.Mutex
	conns             map[*Conn]struct{}
	opened            uint64 // number of connections ever opened
	current, previous *window
}

// window holds the counts for a period of up to 30 s.
type window struct {
	start        time.Time
	clients      rows
	groups, keys *sketch
}

func newWindow(start time.Time) *window {
	return &window{start: start, clients: rows{}, groups: newSketch(), keys: newSketch()}
}

// New returns a Meter. The caller must also call Run.
func New(c clock.Clock) *Meter {
	return &Meter{
		clock: c, grouping: usage.NewGrouping(&keelsonv1.UsageRequest{}), conns: map[*Conn]struct{}{},
		current: newWindow(c.Now()), previous: newWindow(c.Now()),
	}
}

// Open returns the counters of a new connection.
func (m *Meter) Open() *Conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.opened++
	c := &Conn{meter: m}
	c.phase.Store(m.opened * phaseStep)
	m.conns[c] = struct{}{}
	return c
}

func (m *Meter) close(c *Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current.take(c)
	delete(m.conns, c)
}

func (m *Meter) sample(key []byte, n *counts) {
	if m.HideKeys || !m.mu.TryLock() {
		return
	}
	defer m.mu.Unlock()
	key = key[:min(len(key), maxKeyBytes)]
	m.current.keys.add(key, n)
	m.current.groups.add(m.grouping.Name(key), n)
}

// Run begins a new window every 30 s, until ctx ends.
func (m *Meter) Run(ctx context.Context) {
	t := m.clock.NewTicker(windowTime)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			m.Guard.Run("traffic", m.rotate)
		case <-ctx.Done():
			return
		}
	}
}

func (m *Meter) rotate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.conns {
		m.current.take(c)
	}
	m.previous, m.current = m.current, newWindow(m.clock.Now())
}

// take moves the counts of a connection into the window.
func (w *window) take(c *Conn) {
	var n counts
	for i := range n {
		n[i] = c.counts[i].Swap(0)
	}
	if n == (counts{}) {
		return
	}
	c.phase.Add(phaseStep)
	who := c.identity()
	r := w.clients.get(who.name)
	r.add(&n)
	r.userAgent = who.userAgent
	if len(w.clients) > maxClients {
		w.mergeQuietClients()
	}
}

// mergeQuietClients merges the less busy half of the clients into Others.
func (w *window) mergeQuietClients() {
	others := w.clients.get(Others)
	names := slices.SortedFunc(maps.Keys(w.clients), func(a, b string) int {
		return cmp.Compare(w.clients[a].counts[cpuNanos], w.clients[b].counts[cpuNanos])
	})
	for _, name := range names[:len(names)/2] {
		if name != Others {
			others.add(&w.clients[name].counts)
			delete(w.clients, name)
		}
	}
}
