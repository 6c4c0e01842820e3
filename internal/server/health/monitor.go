package health

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/leader"
	"keelson/internal/state/membership"
)

const (
	// leaderlessPolls is the number of election timeouts in a row without a leader after
	// which streams end.
	leaderlessPolls = 3
	// A pause is reported when the process did not run for pauseLimit, and shown for
	// pauseShown.
	pauseLimit = 2 * time.Second
	pauseShown = time.Minute
	// A disk is slow when a sync takes slowSync on average of a period of syncPeriod;
	// a good one takes a millisecond, and etcd advises 10 ms.
	slowSync   = 100 * time.Millisecond
	syncPeriod = 10 * time.Second
)

// Config is what a Monitor is built from.
type Config struct {
	ElectionTimeout time.Duration
	Members         *membership.Store
	Leader          *leader.Tracker
	// SpaceOK returns an error while the disk is too full for writes.
	SpaceOK func() error
	// CheckDisk tries to free space if SpaceOK fails, and calls ReportDiskFull if it cannot.
	CheckDisk func(context.Context) error
	Replica   Replica
	Metrics   Metrics
	Clock     clock.Clock
	Life      *lifecycle.Group
	Logger    *zap.Logger
	Guard     *lifecycle.Guard // may be nil
}

// Metrics are the metrics that a Monitor sets and reads.
type Metrics interface {
	// Problem is called when a kind of problem begins, changes or ends.
	Problem(kind string, there bool)
	// Syncs returns how many syncs of the raft log there were, and the time of all.
	Syncs() (n uint64, took time.Duration)
}

// Monitor knows what is wrong with a member. All methods may be called from any goroutine.
type Monitor struct {
	Config

	changed chan struct{} // wakes RunCondition

	mu       sync.Mutex
	observer func()
	problems map[base.ProblemKind]string
	streams  map[*func()]struct{}
}

// New returns a Monitor. Nothing runs yet.
func New(cfg Config) *Monitor {
	return &Monitor{
		Config: cfg, changed: make(chan struct{}, 1),
		problems: map[base.ProblemKind]string{}, streams: map[*func()]struct{}{},
	}
}

// Register makes the monitor call lost, once, when no leader was known for three election
// timeouts.
func (m *Monitor) Register(lost func()) (unregister func()) {
	key := &lost
	m.mu.Lock()
	m.streams[key] = struct{}{}
	m.mu.Unlock()
	return func() {
		m.mu.Lock()
		delete(m.streams, key)
		m.mu.Unlock()
	}
}

// endStreams calls all registered functions.
func (m *Monitor) endStreams() {
	m.mu.Lock()
	streams := m.streams
	m.streams = map[*func()]struct{}{}
	m.mu.Unlock()
	for lost := range streams {
		(*lost)()
	}
}

// Run monitors until the member stops.
func (m *Monitor) Run() {
	t := m.Clock.NewTicker(m.ElectionTimeout)
	defer t.Stop()
	var last observed
	for missed := 0; ; {
		select {
		case <-t.C():
		case <-m.Life.Done():
			return
		}
		m.Guard.Run("health", func() { m.look(&last) })
		if m.Leader.Known() {
			missed = 0
			m.SetProblem(base.ProblemNoMajority, "")
			continue
		}
		missed++
		if missed >= leaderlessPolls {
			m.endStreams()
			m.Guard.Run("health", m.reportNoLeader)
		}
	}
}

// observed is what look saw before.
type observed struct {
	at       time.Time // of the last call
	pausedAt time.Time
	syncsAt  time.Time // the period began
	syncs    uint64    // until then
	syncTime time.Duration
}

// look is called every election timeout, for problems that no other code detects.
func (m *Monitor) look(o *observed) {
	now := m.Clock.Now()
	if away := now.Sub(o.at) - m.ElectionTimeout; !o.at.IsZero() && away >= pauseLimit {
		o.pausedAt = now
		sentence := fmt.Sprintf(
			"this process did not run for %s: it was stopped, its machine was paused, or others took all processor time",
			away.Round(100*time.Millisecond),
		)
		m.SetProblem(base.ProblemPaused, sentence)
		m.Logger.Warn(sentence)
	} else if now.Sub(o.pausedAt) >= pauseShown {
		m.SetProblem(base.ProblemPaused, "")
	}
	o.at = now

	if now.Sub(o.syncsAt) >= syncPeriod {
		m.lookAtSyncs(o, now)
	}
}

// lookAtSyncs judges the syncs of a period, and begins the next one.
func (m *Monitor) lookAtSyncs(o *observed, now time.Time) {
	syncs, took := m.Metrics.Syncs()
	n, mean := syncs-o.syncs, time.Duration(0)
	if n > 0 {
		mean = (took - o.syncTime) / time.Duration(n)
	}
	first := o.syncsAt.IsZero() // syncs of the recovery say little
	o.syncsAt, o.syncs, o.syncTime = now, syncs, took
	was := m.Problem(base.ProblemDiskSlow) != ""
	switch {
	case first:
	case mean >= slowSync:
		sentence := fmt.Sprintf(
			"the disk of the raft log is slow: a sync takes %s on average, and writes wait for it",
			mean.Round(time.Millisecond),
		)
		m.SetProblem(base.ProblemDiskSlow, sentence)
		if !was {
			m.Logger.Warn(sentence, zap.Uint64("syncs", n))
		}
	case was:
		m.SetProblem(base.ProblemDiskSlow, "")
		m.Logger.Info("the disk of the raft log is no longer slow", zap.Duration("sync", mean))
	}
}

// reportNoLeader reports which voting members are missing.
func (m *Monitor) reportNoLeader() {
	var missing []string
	voters := m.Members.Voters()
	for _, v := range voters {
		if !m.Leader.ConnectedSince(v.ID, m.Clock.Now()) {
			missing = append(missing, m.Members.Describe(v.ID))
		}
	}
	here := len(voters) - len(missing)
	sentence := fmt.Sprintf("no leader, though %d of %d voting members are connected", here, len(voters))
	if here < membership.Quorum(len(voters)) {
		sentence = fmt.Sprintf(
			"waits for a majority: %d of %d voting members are connected, missing: %s",
			here,
			len(voters),
			strings.Join(missing, ", "),
		)
	}
	if m.SetProblem(base.ProblemNoMajority, sentence) {
		m.Logger.Warn(sentence)
	}
}
