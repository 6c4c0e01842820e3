package rafthttp

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
)

// activity tracks how long a peer has been reachable. As in etcd, a single failure makes the peer inactive.
type activity struct {
	id      base.MemberID
	clock   clock.Clock
	logger  *zap.Logger
	metrics Metrics
	name    func(base.MemberID) string
	mu      struct {
		sync.Mutex
		active bool
		gone   bool // the peer was removed
		since  time.Time
	}
}

// succeeded reports that a connection works.
func (a *activity) succeeded() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.active || a.mu.gone {
		return
	}
	a.mu.active, a.mu.since = true, a.clock.Now()
	a.metrics.PeerActive(a.id, true)
	a.logger.Info("peer became active", zap.Stringer("peer-id", a.id), zap.String("peer-name", a.name(a.id)))
}

// failed reports that a connection failed.
func (a *activity) failed(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.gone {
		return
	}
	if !a.mu.active {
		a.logger.Debug("peer deactivated again", zap.Stringer("peer-id", a.id), zap.Error(err))
		return
	}
	a.mu.active, a.mu.since = false, time.Time{}
	a.metrics.PeerActive(a.id, false)
	a.logger.Warn("peer became inactive (message send to peer failed)",
		zap.Stringer("peer-id", a.id), zap.String("peer-name", a.name(a.id)), zap.Error(err))
}

// end marks a removed peer as permanently inactive.
func (a *activity) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.active {
		a.metrics.PeerActive(a.id, false)
	}
	a.mu.active, a.mu.gone = false, true
}

// activeSince returns the time at which the peer became active, and whether it is active now.
func (a *activity) activeSince() (time.Time, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.since, a.mu.active
}

// logGate allows each distinct log message at most once per logInterval, because a misconfigured peer may
// repeat the same request ten times a second.
type logGate struct {
	clock clock.Clock
	mu    struct {
		sync.Mutex
		next map[string]time.Time
	}
}

// logInterval is the shortest time between two lines of the same kind.
const logInterval = 5 * time.Second

func (g *logGate) open(text string) bool {
	now := g.clock.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Before(g.mu.next[text]) {
		return false
	}
	if g.mu.next == nil {
		g.mu.next = map[string]time.Time{}
	}
	g.mu.next[text] = now.Add(logInterval)
	return true
}
