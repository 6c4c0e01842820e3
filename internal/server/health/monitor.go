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
	// leaderlessPolls is the number of consecutive election timeouts without a leader after
	// which streams that require a leader are ended.
	leaderlessPolls = 3
	// A pause is reported when the process has not run for pauseLimit, and remains visible for
	// pauseShown.
	pauseLimit = 2 * time.Second
	pauseShown = time.Minute
	// A disk is slow if its syncs average at least slowSync over syncPeriod. A good disk takes
	// about a millisecond, and etcd recommends less than 10 ms.
	slowSync   = 100 * time.Millisecond
	syncPeriod = 10 * time.Second
)

// Config configures a Monitor.
type Config struct {
	ElectionTimeout time.Duration
	Members         *membership.Store
	Leader          *leader.Tracker
	// SpaceOK returns an error while the disk is too full for writes.
	SpaceOK func() error
	// CheckDisk tries to free space if SpaceOK fails, and calls ReportDiskFull if it cannot.
	CheckDisk func(context.Context) error
	// Generations tells which peers belong to another generation. It may be nil.
	Generations Generations
	Replica     Replica
	Metrics     Metrics
	Clock       clock.Clock
	Life        *lifecycle.Group
	Logger      *zap.Logger
	Guard       *lifecycle.Guard // may be nil
}

// Generations describes the generations of the members in words for an operator.
type Generations interface {
	// OtherGeneration reports whether a peer is known to belong to another generation, and describes it.
	OtherGeneration(id base.MemberID) (description string, ok bool)
	// OwnGeneration describes this member's generation, and the operator's choices if peers have another one.
	OwnGeneration() (description, choices string)
}

// Metrics are the metrics that a Monitor sets and reads.
type Metrics interface {
	// Problem is called when a problem of the given kind appears, changes or is resolved.
	Problem(kind string, active bool)
	// Syncs returns the number of raft log syncs so far and their total duration.
	Syncs() (n uint64, took time.Duration)
}

// Monitor tracks the problems of a member. It is safe for concurrent use.
type Monitor struct {
	cfg    Config
	checks []func() // see AddCheck

	changed         chan struct{} // wakes RunCondition
	otherGeneration chan struct{} // see OtherGeneration

	mu       sync.Mutex
	observer func()
	problems map[base.ProblemKind]string
	streams  map[*func()]struct{}
}

// New returns a Monitor. It starts no goroutines.
func New(cfg Config) *Monitor {
	return &Monitor{
		cfg: cfg, changed: make(chan struct{}, 1), otherGeneration: make(chan struct{}, 1),
		problems: map[base.ProblemKind]string{}, streams: map[*func()]struct{}{},
	}
}

// Register arranges for the given function to be called once when no leader has been known for three
// election timeouts.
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

// AddCheck adds a function that Run calls once per election timeout, which saves its owner a timer that would wake
// an idle process. The function must be quick. AddCheck must be called before Run.
func (m *Monitor) AddCheck(check func()) { m.checks = append(m.checks, check) }

// Run monitors until the member stops.
func (m *Monitor) Run() {
	t := m.cfg.Clock.NewTicker(m.cfg.ElectionTimeout)
	defer t.Stop()
	var last observed
	for missed := 0; ; {
		select {
		case <-t.C():
		case <-m.cfg.Life.Done():
			return
		}
		m.cfg.Guard.Run("health", func() { m.poll(&last) })
		for _, check := range m.checks {
			m.cfg.Guard.Run("health", check)
		}
		if m.cfg.Leader.Known() {
			missed = 0
			m.SetProblem(base.ProblemNoMajority, "")
			m.cfg.Guard.Run("health", m.reportOtherGenerations)
			continue
		}
		missed++
		if missed >= leaderlessPolls {
			m.endStreams()
			m.SetProblem(base.ProblemOtherGeneration, "") // reportNoLeader names the generations
			m.cfg.Guard.Run("health", m.reportNoLeader)
		}
	}
}

// observed is the state that poll keeps between calls.
type observed struct {
	at       time.Time // when poll last ran
	pausedAt time.Time
	syncsAt  time.Time // when the current period began
	syncs    uint64    // the number of syncs before the current period
	syncTime time.Duration
}

// poll runs every election timeout and checks for process pauses and a slow disk.
func (m *Monitor) poll(o *observed) {
	now := m.cfg.Clock.Now()
	if away := now.Sub(o.at) - m.cfg.ElectionTimeout; !o.at.IsZero() && away >= pauseLimit {
		o.pausedAt = now
		text := fmt.Sprintf(
			"this process did not run for %s: it was stopped, its machine was paused, or other processes used all the CPU",
			away.Round(100*time.Millisecond),
		)
		m.SetProblem(base.ProblemPaused, text)
		m.cfg.Logger.Warn(text)
	} else if now.Sub(o.pausedAt) >= pauseShown {
		m.SetProblem(base.ProblemPaused, "")
	}
	o.at = now

	if now.Sub(o.syncsAt) >= syncPeriod {
		m.checkSyncs(o, now)
	}
}

// checkSyncs evaluates the sync latency of the period that just ended and starts the next one.
func (m *Monitor) checkSyncs(o *observed, now time.Time) {
	syncs, took := m.cfg.Metrics.Syncs()
	n, mean := syncs-o.syncs, time.Duration(0)
	if n > 0 {
		mean = (took - o.syncTime) / time.Duration(n)
	}
	first := o.syncsAt.IsZero() // syncs during startup recovery are not representative
	o.syncsAt, o.syncs, o.syncTime = now, syncs, took
	was := m.Problem(base.ProblemDiskSlow) != ""
	switch {
	case first:
	case mean >= slowSync:
		text := fmt.Sprintf(
			"the raft log disk is slow: syncs take %s on average, which delays writes",
			mean.Round(time.Millisecond),
		)
		m.SetProblem(base.ProblemDiskSlow, text)
		if !was {
			m.cfg.Logger.Warn(text, zap.Uint64("syncs", n))
		}
	case was:
		m.SetProblem(base.ProblemDiskSlow, "")
		m.cfg.Logger.Info("the raft log disk is no longer slow", zap.Duration("sync", mean))
	}
}

// reportNoLeader reports which voting members are missing.
func (m *Monitor) reportNoLeader() {
	var missing []string
	voters := m.cfg.Members.Voters()
	for _, v := range voters {
		if !m.cfg.Leader.ConnectedSince(v.ID, m.cfg.Clock.Now()) {
			missing = append(missing, m.cfg.Members.Describe(v.ID))
		}
	}
	here := len(voters) - len(missing)
	text := fmt.Sprintf("no leader, although %d of %d voting members are connected", here, len(voters))
	if here < membership.Quorum(len(voters)) {
		text = fmt.Sprintf(
			"waiting for a majority: %d of %d voting members are connected, missing: %s",
			here,
			len(voters),
			strings.Join(missing, ", "),
		)
	}
	others := m.otherGenerations(voters)
	if others != "" {
		text += "; " + others
	}
	if m.SetProblem(base.ProblemNoMajority, text) {
		m.cfg.Logger.Warn(text)
	}
	if others != "" {
		lifecycle.Signal(m.otherGeneration)
	}
}

// reportOtherGenerations reports the peers of another generation while there is a leader. The member stays ready,
// because it cannot tell whether those peers are shut out, or whether an etcd leader replicates to both sides.
func (m *Monitor) reportOtherGenerations() {
	text := m.otherGenerations(m.cfg.Members.All())
	if text != "" {
		text = "if the leader runs etcd, it replicates to members with different data: " + text
	}
	changed := m.SetProblem(base.ProblemOtherGeneration, text)
	if changed && text != "" {
		m.cfg.Logger.Warn(text)
	}
}

// OtherGeneration delivers a signal while this member has no leader and some voters belong to another generation.
func (m *Monitor) OtherGeneration() <-chan struct{} { return m.otherGeneration }

// otherGenerations explains which of the given members belong to another generation. It returns "" if none does.
func (m *Monitor) otherGenerations(members []membership.Member) string {
	if m.cfg.Generations == nil {
		return ""
	}
	var others []string
	for _, member := range members {
		if theirs, ok := m.cfg.Generations.OtherGeneration(member.ID); ok {
			others = append(others, m.cfg.Members.Describe(member.ID)+" belongs to "+theirs)
		}
	}
	if len(others) == 0 {
		return ""
	}
	own, choices := m.cfg.Generations.OwnGeneration()
	return fmt.Sprintf("this member belongs to %s, but %s: %s", own, strings.Join(others, ", and "), choices)
}
