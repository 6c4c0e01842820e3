package scheduler

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"time"

	"github.com/robfig/cron/v3"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/ops/backup"
	"keelson/internal/server"
	"keelson/internal/state/timeline"
	"keelson/internal/telemetry/observability"
)

const (
	// step is the tick interval of Run. Each tick records the time of the current revision and
	// starts the jobs that are due.
	step = time.Second
	// After a failure a job pauses for minPause, then twice as long each time, up to maxPause.
	minPause = time.Second
	maxPause = 5 * time.Minute
)

// Config configures a Manager.
type Config struct {
	MemberID   base.MemberID
	ClusterID  base.ClusterID
	Store      backup.Store // nil disables backups
	Recipients backup.Recipients

	Interval    time.Duration // time between two bases
	Schedule    cron.Schedule // when to take bases, in UTC; if nil, Interval is used
	LogInterval time.Duration // time between two log files; if 0, only bases are taken
	Retention   backup.Retention

	// OnDuty reports whether this member makes the backups. It does not block.
	OnDuty func() bool
	Server *server.Server
	Clock  clock.Clock
	Logger *zap.Logger
}

// Manager makes the backups of a member. All methods may be called from any goroutine.
type Manager struct {
	Config
	times          timeline.Timeline // the current revision at each second
	changes, bases job
	stopped        chan struct{} // closed at the end of Run

	looked  time.Time // when this member last read the repository; owned by the changes job
	cleaned time.Time // when cleanUp last ran; owned by the bases job

	mu struct {
		sync.Mutex
		progress
		// state is the digest of the state in the last log file. It is reset to zero after a base, so
		// that the next log file includes the state again.
		state   [sha256.Size]byte
		waiting []chan<- result       // callers waiting for the next base
		failed  map[string]error      // the last failure of each job, until it succeeds
		removal error                 // why old files could not be merged or removed the last time
		figures observability.Backups // excludes the values derived from progress
	}
}

// progress describes what has been saved to the repository.
type progress struct {
	onDuty bool // this member is on duty and has read the repository since
	base   newestBase
	// saved is the last revision up to which all changes since base are saved. It was the current
	// revision at the time savedAt.
	saved   int64
	savedAt time.Time
	// broken means that changes after saved are lost: a new base is needed.
	broken bool
}

// newestBase is the last complete base. Its Name is empty if there is none.
type newestBase struct {
	backup.Base
	verified       []string // nil if unknown
	equal, members int      // how many members had the same data, out of how many; 0 if unknown
}

// New returns a Manager.
func New(cfg Config) *Manager {
	m := &Manager{Config: cfg, stopped: make(chan struct{})}
	m.changes.name, m.changes.run = "changes", m.saveChanges
	m.bases.name, m.bases.run = "base", m.keepBases
	m.mu.failed, m.mu.figures.Failures = map[string]error{}, map[string]int64{}
	return m
}

// Run makes backups until ctx ends. It needs a Store.
func (m *Manager) Run(ctx context.Context) {
	defer close(m.stopped)
	if m.LogInterval > 0 {
		_, _ = m.Server.Space.KeepHistory(ctx, 0) // fails only when the member stops
	}
	t := m.Clock.NewTicker(step)
	defer t.Stop()
	var jobs sync.WaitGroup
	defer jobs.Wait()
	for {
		now := m.Clock.Now()
		m.times.Note(now, m.revision())
		for _, j := range []*job{&m.changes, &m.bases} {
			if j.begin(now) {
				jobs.Go(func() { m.do(ctx, j) })
			}
		}
		select {
		case <-t.C():
		case <-ctx.Done():
			return
		}
	}
}

// revision returns the current revision.
func (m *Manager) revision() int64 {
	v := m.Server.Machine().KV.View()
	defer v.Release()
	return v.Revision()
}

// job is a function that runs repeatedly, but never concurrently with itself.
type job struct {
	name string
	run  func(context.Context) (pause time.Duration, err error)

	mu       sync.Mutex
	running  bool
	again    bool // the soon method was called while the job was running
	next     time.Time
	failures int // since the last success
}

// begin reports whether the job is due. If so, it marks the job as running.
func (j *job) begin(now time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.running || now.Before(j.next) {
		return false
	}
	j.running, j.again = true, false
	return true
}

// end marks the job as done and returns the delay until its next run, with backoff if err is not nil.
func (j *job) end(now time.Time, pause time.Duration, err error) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.running = false
	if err == nil {
		j.failures = 0
	} else {
		pause = min(minPause<<min(j.failures, 16), maxPause)
		pause += time.Duration(now.UnixNano()) % (pause/4 + 1) // jitter, so that clusters do not retry in step
		j.failures++
	}
	j.next = now.Add(pause)
	if j.again {
		j.next = now
	}
	return pause
}

// soon makes the job due.
func (j *job) soon() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.next, j.again = time.Time{}, true
}

func (m *Manager) do(ctx context.Context, j *job) {
	pause, err := j.run(ctx)
	if ctx.Err() != nil {
		return
	}
	pause = j.end(m.Clock.Now(), pause, err)
	if err != nil {
		m.Logger.Warn("a backup failed; trying again", zap.String("repository", m.Store.String()),
			zap.String("job", j.name), zap.Error(err), zap.Duration("after", pause))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.failed, j.name)
	if err != nil {
		m.mu.failed[j.name] = err
	}
}

// counted returns err, after counting it in the metrics as a failure of the given step.
func (m *Manager) counted(step string, err error) error {
	if err != nil && !errors.Is(err, context.Canceled) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.figures.Failures[step]++
	}
	return err
}

// repository returns a Repository for one job.
func (m *Manager) repository() *backup.Repository {
	return &backup.Repository{Store: m.Store, Cluster: m.ClusterID, Recipients: m.Recipients}
}

// where returns what this member knows of the repository.
func (m *Manager) where() progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.progress
}
