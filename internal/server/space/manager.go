package space

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// How long a write waits for space to be freed.
const (
	reclaimPatience = 500 * time.Millisecond
	// compactPatience is less than the 5 s that etcdctl waits.
	compactPatience    = 3 * time.Second
	checkpointPatience = 3 * time.Second // on a full disk
	// fullDiskPause is the minimum time between two attempts to free space on a full disk.
	fullDiskPause = 5 * time.Second
)

// Config is the configuration of a Manager.
type Config struct {
	ID          base.MemberID
	Quota       int64 // in bytes; 0 or less means no quota
	Member      Member
	Cluster     Cluster
	KV          *mvcc.Store
	Alarms      *alarm.Store
	WAL         *wal.WAL
	FS          vfs.FS
	Dir         string      // a directory on the disk of the revision log
	Checkpoints Checkpoints // may be set later with SetCheckpoints
	Compactor   Compactor
	// Ready is closed once the entries that were in the log at startup have been applied.
	Ready <-chan struct{}
	// DiskFull is called when writes are rejected because the disk is full.
	DiskFull func()
	// OldVersions returns how many bytes a compaction would free. It may take long.
	OldVersions func(context.Context) (int64, error)
	// AutoCompaction is true if the member has --auto-compaction-retention.
	AutoCompaction bool

	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
	Metrics Metrics
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
	// OnApply runs f on the apply goroutine, between two batches, and returns once f has run.
	OnApply(ctx context.Context, f func()) error
	// Propose proposes a request and waits until it is applied.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
	// Log returns the current revision log.
	Log() *revlog.Log
	// Failed reports a storage error, which stops the member.
	Failed(err error)
}

// Checkpoints takes checkpoints. Old files are deleted only after a checkpoint.
type Checkpoints interface {
	// Take takes a checkpoint now, and keeps the given number of the newest checkpoints.
	Take(ctx context.Context, keep int) error
	// Request asks for a checkpoint soon.
	Request()
	// AwaitSpace takes a checkpoint that releases as much space as possible, and waits for it.
	AwaitSpace(ctx context.Context, d time.Duration)
}

// Compactor runs compactions.
type Compactor interface {
	UnderWay() bool
	Await(ctx context.Context) error
	AwaitFor(ctx context.Context, d time.Duration) bool
}

// Metrics has callbacks for the metrics of a Manager.
type Metrics interface {
	// QuotaWarning is called when a warning begins or ends. The argument is the level of quota use that was reached:
	// 95 or 80 percent, or 0 if less is in use.
	QuotaWarning(percent int)
	Defragmenting(underWay bool)
	DefragDone(took time.Duration)
}

// Manager manages the space of a member.
type Manager struct {
	cfg Config

	reclaims       chan struct{} // wakes RunReclaim
	overfull       chan struct{} // wakes RunAlarm
	alarmsChanged  chan struct{} // wakes RunClear
	filled, raised chan struct{} // wake RunWarnings
	reclaimed      lifecycle.Gate

	rewriting chan struct{} // holds a token while rewriteOne runs
	oldFiles  bool          // whether a checkpoint could delete old files; guarded by the rewriting token

	used, live     atomic.Int64              // bytes of the segments, and of the needed records
	overfullCost   atomic.Int64              // the cost of the last entry that exceeded the quota
	free           atomic.Int64              // free bytes on the disk, updated by the look method
	rejectedWrites atomic.Pointer[time.Time] // when a rejected write was last logged
	rejectedDelete atomic.Int64              // the same for deletes, in ns
	lookedAt       time.Time                 // when the look method last checked the disk; owned by the apply goroutine

	mu     sync.Mutex
	warned fullness

	history history
}

// New returns a Manager for the recovered state.
func New(cfg Config) *Manager {
	m := &Manager{
		cfg:           cfg,
		reclaims:      make(chan struct{}, 1),
		overfull:      make(chan struct{}, 1),
		alarmsChanged: make(chan struct{}, 1),
		filled:        make(chan struct{}, 1),
		raised:        make(chan struct{}, 1),
		rewriting:     make(chan struct{}, 1),
	}
	m.BatchApplied(cfg.Clock.Now())
	return m
}

// SetCheckpoints sets Config.Checkpoints, which cannot always exist before the Manager, because checkpoints need
// free space. It must be called before the Manager is used.
func (m *Manager) SetCheckpoints(c Checkpoints) { m.cfg.Checkpoints = c }

// BatchApplied is called on the apply goroutine after each batch.
func (m *Manager) BatchApplied(now time.Time) {
	m.measureLog()
	m.look(now)
}

// exceeds reports whether adding the given number of bytes to the live data would exceed the quota.
func (m *Manager) exceeds(cost int64) bool {
	return m.cfg.Quota > 0 && m.live.Load()+cost >= m.cfg.Quota
}

// crowded reports whether adding the given number of bytes to the segments would exceed the quota.
func (m *Manager) crowded(cost int64) bool {
	return m.cfg.Quota > 0 && m.used.Load()+cost >= m.cfg.Quota
}

// OK returns an error while there is no space for the next file of either log.
func (m *Manager) OK() error {
	if err := m.cfg.Member.Log().SpaceOK(); err != nil {
		return fmt.Errorf("revision log: %w", err)
	}
	if err := m.cfg.WAL.SpaceOK(); err != nil {
		return fmt.Errorf("raft log: %w", err)
	}
	return nil
}

// CheckDisk returns errs.ErrNoSpace if the disk is too full for writes. It first releases the files
// that are not strictly needed, and calls Config.DiskFull if that is not enough.
func (m *Manager) CheckDisk(ctx context.Context) error {
	if err := m.OK(); err != nil {
		return m.freeSpace(ctx, err)
	}
	return nil
}

// CheckQuota rejects a request with the given cost in bytes if the quota is used up or the disk is full. If
// the quota is used up, it also raises the alarm. It waits a few seconds for space to be freed before it gives
// up.
func (m *Manager) CheckQuota(ctx context.Context, cost int64) error {
	if cost <= 0 {
		return nil
	}
	if err := m.CheckDisk(ctx); err != nil {
		return err
	}
	if m.exceeds(cost) {
		if !m.cfg.Compactor.AwaitFor(ctx, compactPatience) {
			return errs.ErrNoSpace // no alarm, because the compaction may free enough space
		}
		m.measureLog()
		if m.exceeds(cost) {
			m.raiseAlarm(ctx, cost)
			return errs.ErrNoSpace
		}
	}
	if m.crowded(cost) && m.wasteful() {
		m.reclaimed.Shut()
		m.Reclaim()
		m.cfg.Life.AwaitFor(ctx, &m.reclaimed, reclaimPatience)
	}
	return nil
}

// HasSpace reports whether CheckQuota would return nil without waiting.
func (m *Manager) HasSpace(cost int64) bool { return m.OK() == nil && !m.crowded(cost) }

// Outgrown reports whether an applied entry has exceeded the quota, and starts to raise the alarm.
// Any member may have proposed the entry, because the sizes and quotas of members differ. During a
// compaction it returns false, because the size is not known yet. Entries that are replayed at startup raise
// no alarm.
func (m *Manager) Outgrown(res *state.Result) bool {
	if res.Err != nil || res.Cost <= 0 || !m.exceeds(res.Cost) || m.cfg.Compactor.UnderWay() {
		return false
	}
	m.overfullCost.Store(res.Cost)
	select {
	case <-m.cfg.Ready:
		lifecycle.Signal(m.overfull)
	default:
	}
	return true
}

// freeSpace takes a checkpoint, which releases files that are not strictly needed. If the logs' next files
// still do not fit, it rejects the write, and for the next fullDiskPause it rejects writes without trying
// again. Deletes, compactions and reads continue, because space is reserved for them.
func (m *Manager) freeSpace(ctx context.Context, err error) error {
	tried := func() bool {
		last := m.rejectedWrites.Load()
		return last != nil && m.cfg.Clock.Now().Sub(*last) < fullDiskPause
	}
	if tried() {
		return errs.ErrNoSpace
	}
	if errors.Is(err, vfs.ErrNoSpace) {
		m.cfg.Checkpoints.AwaitSpace(ctx, checkpointPatience)
		err = m.OK()
		if err == nil {
			return nil
		}
	}
	if !tried() {
		now := m.cfg.Clock.Now()
		m.rejectedWrites.Store(&now)
		m.cfg.DiskFull()
		m.cfg.Logger.Warn("refusing writes: the disk is full; free some space and writes go on by themselves", zap.Error(err))
	}
	return errs.ErrNoSpace
}
