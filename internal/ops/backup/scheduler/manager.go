package scheduler

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/robfig/cron/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/backup"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/telemetry/observability"
)

const (
	// tick is the interval at which revisions are dated and the chain's loop looks for work.
	tick = time.Second
	// followPause is the interval at which a member that is not on duty rereads the repository, so that it can
	// release the history that has been saved.
	followPause = 5 * time.Minute
	// flushTimeout limits how long a shutdown waits for the last changes to be saved.
	flushTimeout = 3 * time.Second
	// After a failure, the pause doubles from one tick up to these limits. An attempt at a base costs much more.
	maxChainPause = 30 * time.Second
	maxBasePause  = 5 * time.Minute
	// vanishedReminder is how often the log repeats that the backups have disappeared.
	vanishedReminder = time.Minute
)

// Config configures a Manager.
type Config struct {
	MemberID  base.MemberID
	ClusterID base.ClusterID
	Store     backup.Store // nil disables backups
	Key       *backup.Key  // nil means plaintext backups
	Receipt   *Receipt     // required if there is a Store

	// Schedule says when to take bases, in UTC. If it is nil, they are Retention.Interval apart.
	Schedule    cron.Schedule
	LogInterval time.Duration // time between two log files; if 0, only bases are taken
	Retention   backup.Retention

	// OnDuty reports whether this member makes the backups. It does not block.
	OnDuty func() bool
	// Withdrawn reports whether this member turns clients away because of a problem. It does not block.
	Withdrawn func() bool
	// CheckRoot returns an error unless authentication is disabled or the caller has the root role.
	CheckRoot func(context.Context) error
	// Capture returns the state as of the last applied entry. The caller releases the view.
	Capture func(context.Context) (checkpoint.Checkpoint, *mvcc.View, error)
	// WriteDB writes a captured state as an etcd database file.
	WriteDB func(context.Context, io.Writer, *transfer.State) error

	Machine    *state.Machine
	Member     Member
	Generation Generation
	Hashes     Hashes
	History    History
	RaftLog    RaftLog
	Clock      clock.Clock
	Logger     *zap.Logger
}

// Member is the interface through which a Manager uses the member that it backs up.
type Member interface {
	// Ready is closed when the member has caught up after startup.
	Ready() <-chan struct{}
	HasLeader() bool
	// HasFailed reports whether a storage error has stopped the member.
	HasFailed() bool
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
}

// Generation knows the generation of the cluster and starts a new one, as generation.Manager does.
type Generation interface {
	Current() base.Generation
	Obstacle() error
	Fork(ctx context.Context, from base.GenerationID, branchRevision int64) error
}

// Hashes compares the members' data, as hashcheck.Checker does.
type Hashes interface {
	CompareAt(ctx context.Context, rev int64) (hashcheck.Agreement, error)
	Equality() hashcheck.Equality
}

// History keeps compacted changes on disk until they are backed up, as space.Manager does.
type History interface {
	KeepHistory(ctx context.Context, from int64) (complete int64, err error)
	HistoryBytes() int64
}

// RaftLog reads the member's raft log, as wal.WAL does.
type RaftLog interface {
	ReadEntries(lo, hi base.Index, maxBytes uint64) ([]*raftpb.Entry, error)
}

// Manager makes the backups of a member. All methods may be called from any goroutine.
type Manager struct {
	cfg     Config
	repo    *backup.Repository
	marks   marks
	readers chan struct{} // holds a token for each call that is reading the store for a client

	wake      chan struct{} // makes the chain's loop look for work
	flush     chan struct{} // closed by Flush
	flushOnce sync.Once
	stopped   chan struct{} // closed when the chain's loop has ended

	// These fields belong to the chain's loop.
	duty      *duty     // nil unless this member has taken over
	followed  time.Time // when this member last read the repository while it was not on duty
	reminded  time.Time // when the log last said that the backups have disappeared
	wrongData bool      // the last comparison put this member in the minority
	retry     backoff
	baseRetry backoff
	lookRetry backoff // spaces out a follower's reads until it has seen its generation in the repository

	mu struct {
		sync.Mutex
		// confirmed is the generation whose backups the last takeover compared with this member's history.
		confirmed base.GenerationID
		writer    *backup.Writer // nil unless this member has taken over
		current   time.Time      // a copy of duty.current
		waiting   []request      // callers waiting for the next base
		own       known          // the last position that this process has stored or proven
		suspect   bool           // the repository should be inspected before anything else is written
		// These errors say why the last attempt failed. Each is nil after a success.
		chainErr, baseErr, recheckErr, cleanupErr, beatErr error

		figures observability.Backups
	}
}

// New returns a Manager.
func New(cfg Config) *Manager {
	m := &Manager{
		cfg: cfg, repo: backup.NewRepository(cfg.Store, cfg.Key), readers: make(chan struct{}, maxReaders),
		wake: make(chan struct{}, 1), flush: make(chan struct{}), stopped: make(chan struct{}),
		retry: backoff{limit: maxChainPause}, baseRetry: backoff{limit: maxBasePause},
		lookRetry: backoff{limit: maxChainPause},
	}
	// Every step starts at zero, because Prometheus would not count a failure that creates its series as an increase.
	m.mu.figures.Failures = map[string]int64{
		"base": 0, "delete": 0, "heartbeat": 0, "list": 0, "log": 0, "members": 0, "merge": 0, "recheck": 0,
	}
	return m
}

// Enabled reports whether there is a store for backups.
func (m *Manager) Enabled() bool { return m.cfg.Store != nil }

// Run makes backups until ctx ends. It needs a Store.
func (m *Manager) Run(ctx context.Context) {
	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() { m.every(ctx, tick, m.noteRevision) })
	others.Go(func() {
		r := newRechecker(m)
		m.every(ctx, recheckPause, func() { r.round(ctx) })
	})
	// The heartbeat ends with the chain's loop, which stores the last one.
	beating, stop := context.WithCancel(ctx)
	defer stop()
	others.Go(func() {
		b := &beater{Manager: m}
		m.every(beating, tick, func() { b.round(beating) })
	})
	m.keepChain(ctx)
}

// every calls f at the given interval until ctx ends.
func (m *Manager) every(ctx context.Context, interval time.Duration, f func()) {
	t := m.cfg.Clock.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			f()
		case <-ctx.Done():
			return
		}
	}
}

// keepChain is the loop that owns the chain. It returns when ctx ends, or after a flush.
func (m *Manager) keepChain(ctx context.Context) {
	defer close(m.stopped)
	defer m.resign()
	t := m.cfg.Clock.NewTicker(tick)
	defer t.Stop()
	for {
		select {
		case <-t.C():
		case <-m.wake:
		case <-m.flush:
			if err := m.finish(ctx); err != nil {
				m.cfg.Logger.Warn("the last changes could not be backed up before the shutdown", zap.Error(err))
			}
			return
		case <-ctx.Done():
			return
		}
		if m.mayWrite() {
			m.work(ctx)
		} else {
			m.follow(ctx)
		}
	}
}

// unfit reports whether this member's data must not be backed up.
func (m *Manager) unfit() bool {
	return m.cfg.Hashes.Equality().Outvoted || m.cfg.Withdrawn()
}

func (m *Manager) mayWrite() bool { return m.cfg.OnDuty() && !m.unfit() }

// work does one step on duty, unless it is too soon after a failure.
func (m *Manager) work(ctx context.Context) {
	if m.duty != nil {
		m.duty.collect()
	}
	if m.retry.waiting(m.cfg.Clock.Now()) && !m.baseRequested() {
		return
	}
	err := m.step(ctx)
	if ctx.Err() != nil || errors.Is(err, errNotOnDuty) {
		return
	}
	if errors.Is(err, backup.ErrGone) {
		m.reportVanished()
		return
	}
	m.reminded = time.Time{}
	m.update(func() {
		if err == nil && m.mu.chainErr != nil {
			m.mu.recheckErr = nil // It probably had the same cause. If not, the next round reports it again.
		}
		m.mu.chainErr = err
	})
	pause := m.retry.note(m.cfg.Clock.Now(), err)
	if err != nil {
		m.warn(err, pause)
		notifyAll(m.takeRequests(), result{err: err})
	}
}

// reportVanished reports that the generation is no longer in the repository. There is no backoff, because looking
// for it is cheap, and the backups should continue as soon as it is back.
func (m *Manager) reportVanished() {
	m.retry.reset()
	m.update(func() {
		m.mu.chainErr = errVanished
		m.mu.figures.Revision, m.mu.figures.Problems = 0, 1
	})
	if m.elapsed(m.reminded, vanishedReminder) {
		m.reminded = m.cfg.Clock.Now()
		m.cfg.Logger.Error("no backups are being made", zap.Stringer("repository", m.repo), zap.Error(errVanished))
	}
	// A request to accept the loss may have arrived after the attempt, in which case the next attempt serves it.
	if !m.lossAccepted() {
		notifyAll(m.takeRequests(), result{err: errVanished})
	}
}

// own returns the last position that this process has stored or proven.
func (m *Manager) own() known {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.own
}

func (m *Manager) setOwn(k known) { m.update(func() { m.mu.own = k }) }

// inspectSoon makes the member on duty read the repository before it writes anything else.
func (m *Manager) inspectSoon() {
	m.update(func() { m.mu.suspect = true })
	lifecycle.Signal(m.wake)
}

// remember records that the generation is in the repository. A failure does not stop the backups, which matter most
// when the member's own disk is failing.
func (m *Manager) remember(id base.GenerationID) {
	if err := m.cfg.Receipt.record(id); err != nil {
		m.cfg.Logger.Warn("cannot record in the data directory that backups exist; trying again later", zap.Error(err))
	}
}

func (m *Manager) warn(err error, pause time.Duration) {
	m.cfg.Logger.Warn("a backup failed; trying again",
		zap.Stringer("repository", m.repo), zap.Error(err), zap.Duration("after", pause))
}

// step takes over if necessary, and does the work that is due.
func (m *Manager) step(ctx context.Context) error {
	if m.wrongData {
		if _, err := m.compare(ctx, m.revision()); err != nil {
			return err
		}
		m.wrongData = false
	}
	if m.duty != nil && m.duty.generation != m.cfg.Generation.Current().ID {
		m.resign()
	}
	if m.duty != nil {
		err := m.duty.step(ctx)
		if !m.resignIfLost(err) {
			return err
		}
	}
	if err := m.takeOver(ctx); err != nil {
		return err
	}
	return m.duty.step(ctx)
}

// resignIfLost resigns if the error says that files have disappeared, and reports whether it did.
func (m *Manager) resignIfLost(err error) bool {
	if !errors.Is(err, backup.ErrGone) && !errors.Is(err, backup.ErrRewound) {
		return false
	}
	m.cfg.Logger.Warn("backup files have disappeared; reading the repository again",
		zap.Stringer("repository", m.repo), zap.Error(err))
	m.resign()
	return true
}

// resign ends this member's duty, if it has one. The next step takes over again.
func (m *Manager) resign() {
	if m.duty == nil {
		return
	}
	m.duty.abandonTask()
	m.duty = nil
	m.update(func() { m.mu.writer = nil })
}

// follow is the step of a member that is not on duty. It notes that backups exist, and releases the history that
// has been saved meanwhile.
func (m *Manager) follow(ctx context.Context) {
	if m.duty != nil && !m.cfg.Member.HasLeader() {
		// The quorum may be lost for good, in which case nobody else will save the last changes.
		if err := m.duty.saveRest(ctx); err != nil {
			m.cfg.Logger.Warn("the last changes could not be backed up after the leader was lost", zap.Error(err))
		}
	}
	m.resign()
	notifyAll(m.takeRequests(), result{err: errNotOnDuty})
	m.retry.reset()
	m.baseRetry.reset()
	m.update(func() { m.mu.chainErr, m.mu.baseErr, m.mu.recheckErr, m.mu.cleanupErr = nil, nil, nil, nil })

	id := m.cfg.Generation.Current().ID
	wantsReceipt := !m.cfg.Receipt.isDurable(id) && !m.lookRetry.waiting(m.cfg.Clock.Now())
	wantsRelease := m.cfg.LogInterval > 0 && m.elapsed(m.followed, followPause)
	if id == 0 || !wantsReceipt && !wantsRelease {
		return
	}
	m.followed = m.cfg.Clock.Now()
	g, err := m.readLimited(ctx, id)
	if err == nil && !g.Absent() {
		m.remember(id)
	}
	if m.cfg.Receipt.isDurable(id) {
		m.lookRetry.reset()
	} else {
		m.lookRetry.extend(m.cfg.Clock.Now())
	}
	if err != nil {
		m.cfg.Logger.Warn("cannot read the backup repository", zap.Stringer("repository", m.repo), zap.Error(err))
		return
	}
	if last, ok := g.LastChain(); ok && m.cfg.LogInterval > 0 {
		// The repository can be ahead of this member, or even belong to another history.
		_, _ = m.release(ctx, min(last.End.Revision, m.revision())) // This fails only when the member stops.
	}
}

// readLimited reads a generation, but gives up after readTimeout.
func (m *Manager) readLimited(ctx context.Context, id base.GenerationID) (*backup.Generation, error) {
	ctx, cancel := m.withTimeout(ctx, readTimeout)
	defer cancel()
	return m.repo.Generation(ctx, id)
}

func (m *Manager) withTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	life := lifecycle.New(m.cfg.Clock)
	ctx, cancel := life.WithTimeout(ctx, d)
	return ctx, func() {
		cancel()
		life.Stop()
	}
}

// release lets go of the history up to a revision, and reports whether this member has all later changes.
func (m *Manager) release(ctx context.Context, saved int64) (complete bool, err error) {
	m.marks.dropThrough(saved)
	from, err := m.cfg.History.KeepHistory(ctx, saved+1)
	return from <= saved+1, err
}

// Flush saves the last changes and ends the backups. Call it before the server stops. It returns within
// flushTimeout, even if the store hangs or there is no quorum.
func (m *Manager) Flush() {
	if m.cfg.Store == nil || m.cfg.Member.HasFailed() {
		return
	}
	m.mu.Lock()
	active := m.mu.writer != nil
	m.mu.Unlock()
	if !active && !m.cfg.OnDuty() {
		return
	}
	m.flushOnce.Do(func() { close(m.flush) })
	t := m.cfg.Clock.NewTimer(flushTimeout)
	defer t.Stop()
	select {
	case <-m.stopped:
	case <-t.C():
	}
}

// finish saves the last changes and a heartbeat. Once this member has taken over, that needs no quorum.
func (m *Manager) finish(ctx context.Context) error {
	if m.unfit() || m.wrongData || m.cfg.LogInterval == 0 {
		return nil
	}
	if m.duty == nil && !m.cfg.OnDuty() {
		return nil
	}
	if m.duty == nil {
		if err := m.step(ctx); err != nil || m.duty == nil {
			return err
		}
	}
	d := m.duty
	if !d.linked {
		d.awaitTask() // The log can continue only from a complete base.
	}
	err := d.saveRest(ctx)
	if m.resignIfLost(err) {
		return m.step(ctx)
	}
	if err != nil {
		return err
	}
	if m.cfg.Member.HasLeader() && !m.cfg.OnDuty() {
		return nil // The heartbeat belongs to the successor.
	}
	return d.writer.Heartbeat(ctx, d.current)
}

// revision returns the current revision.
func (m *Manager) revision() int64 {
	v := m.cfg.Machine.KV.View()
	defer v.Release()
	return v.Revision()
}

// noteRevision dates the current revision. The clock is read second, so the mark has no later write.
func (m *Manager) noteRevision() {
	upToDate := false
	select {
	case <-m.cfg.Member.Ready():
		upToDate = m.cfg.Member.HasLeader()
	default:
	}
	revision := m.revision()
	m.marks.note(revision, m.cfg.Clock.Now(), upToDate)
}

// elapsed reports whether d has passed since an earlier reading of the clock, or that reading is zero. It allows for
// a tick that comes slightly early.
func (m *Manager) elapsed(since time.Time, d time.Duration) bool {
	passed := m.cfg.Clock.Now().Sub(since)
	return since.IsZero() || passed >= d-tick/2 || passed < 0
}

// update calls f with m.mu held.
func (m *Manager) update(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// counted returns err, after counting it in the metrics as a failure of the given step.
func (m *Manager) counted(step string, err error) error {
	if err != nil && !errors.Is(err, context.Canceled) {
		m.update(func() { m.mu.figures.Failures[step]++ })
	}
	return err
}

// backoff spaces out the attempts after a failure.
type backoff struct {
	limit  time.Duration
	pause  time.Duration // 0 after a success
	failed time.Time
}

// note records the result of an attempt, and returns the pause before the next one.
func (b *backoff) note(now time.Time, err error) time.Duration {
	if err == nil {
		b.reset()
		return 0
	}
	b.extend(now)
	return b.pause
}

// extend starts a pause that is longer than the previous one.
func (b *backoff) extend(now time.Time) { b.pause, b.failed = min(max(2*b.pause, tick), b.limit), now }

func (b *backoff) reset() { b.pause = 0 }

func (b *backoff) waiting(now time.Time) bool {
	passed := now.Sub(b.failed)
	return passed >= 0 && passed < b.pause
}
