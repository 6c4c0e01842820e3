package checkpointer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// Keep is how many checkpoints are kept.
const Keep = 2

// retryPause is how long to wait, while the disk stays full, before retrying a checkpoint that released nothing.
const retryPause = 5 * time.Second

// Policy says when checkpoints and index files are written, and how much raft log is kept.
type Policy struct {
	// A checkpoint is due once the number of applied entries reaches the Entries field, as in etcd, or their total
	// size reaches the Bytes field, which bounds the restart time.
	Entries uint64
	Bytes   int64
	// CatchUpEntries is how many raft entries before a checkpoint are kept for lagging members.
	CatchUpEntries uint64
	// IndexRecords is how many revision log records make a first index file worthwhile. IndexBytes is how many
	// bytes of raft log make the next index file due.
	IndexRecords int64
	IndexBytes   int64
}

// Config is the configuration of a Manager.
type Config struct {
	Member    Member
	Machine   *state.Machine
	Replica   Replica
	WAL       *wal.WAL
	Space     Space
	Compactor Compactor
	// Describe returns a checkpoint of the applied state, with its Log field unset. It is called on the apply
	// goroutine.
	Describe func(pos mvcc.Position, conf *pb.ConfState) (checkpoint.Checkpoint, error)
	// HoldsLog reports whether the raft log below the given index must be kept for members that are catching up.
	HoldsLog func(below base.Index) bool

	FS   vfs.FS
	Keys *encryption.Keys // for the files in Dir
	Dir  string
	Kept []Kept // checkpoints on disk, oldest first; all refer to the revision log in use

	Policy

	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
	Metrics Metrics
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
	// OnApply runs f on the apply goroutine, between batches, and returns when it has run.
	OnApply(ctx context.Context, f func()) error
	// Log returns the revision log in use.
	Log() *revlog.Log
	// Failed reports broken storage, which stops the member.
	Failed(err error)
}

// Replica is the subset of the member's raft replica that a Manager uses.
type Replica interface {
	// OnLog runs f on the goroutine that writes the raft log.
	OnLog(f func() error) error
	// Compact makes raft discard the entries below the given index.
	Compact(first base.Index) error
}

// Space reports on the free space on the disk.
type Space interface {
	// OK returns an error while there is no space to create the next files of a log.
	OK() error
	// Measure is called after files were deleted.
	Measure()
	// HistoryFrom returns the revision from which even compacted changes are kept, or 0 if they are not.
	HistoryFrom() int64
}

// Compactor carries out compactions.
type Compactor interface {
	UnderWay() bool
	Finished() int64 // revision of the last finished compaction
}

// Metrics receives a Manager's measurements.
type Metrics interface {
	CheckpointTaken(took time.Duration)
	CheckpointEncodeTook(d time.Duration) // writes are blocked during this time
	CheckpointSyncTook(d time.Duration)
}

// Kept is a checkpoint on disk and the files that it needs.
type Kept struct {
	Applied  base.Index
	Manifest revlog.Manifest
}

// Manager takes the checkpoints of a member.
type Manager struct {
	cfg   Config
	files vfs.FS // Config.FS, encrypted with Config.Keys

	requests chan struct{} // asks for a checkpoint soon
	now      chan request  // asks for a checkpoint immediately
	full     chan struct{} // something is waiting for free space
	advanced chan struct{} // entries were applied
	cleared  lifecycle.Gate
	logged   atomic.Int64 // bytes of raft log that were applied, as of the last batch

	pending atomic.Bool // the last capture is not on disk yet; a shutdown or a full disk may drop it

	images  chan mvcc.Image // read by RunIndex
	written atomic.Pointer[writtenIndex]

	pace  pace  // owned by Run
	index index // owned by Run
	since since // since and total are owned by the apply goroutine
	total int64 // bytes of raft log that were applied

	mu   sync.Mutex // held while a checkpoint is written or a snapshot is installed
	kept []Kept
	size int64 // approximate size of the newest checkpoint; 0 if unknown
}

// since counts what a restart would have to apply again.
type since struct {
	entries uint64
	bytes   int64
}

// New returns a Manager for the recovered state.
func New(cfg Config) *Manager {
	m := &Manager{
		cfg: cfg, files: encryption.FS{FS: cfg.FS, Keys: cfg.Keys}, kept: cfg.Kept,
		requests: make(chan struct{}, 1),
		now:      make(chan request),
		full:     make(chan struct{}, 1),
		advanced: make(chan struct{}, 1),
		images:   make(chan mvcc.Image, 1),
	}
	m.index = m.recoveredIndex()
	return m
}

// Applied is called on the apply goroutine after each entry.
func (m *Manager) Applied(e *pb.Entry) {
	m.since.entries++
	m.since.bytes += int64(len(e.Data))
	m.total += int64(len(e.Data))
}

// BatchApplied is called on the apply goroutine after each batch.
func (m *Manager) BatchApplied() {
	m.logged.Store(m.total)
	if m.since.entries >= m.cfg.Entries || m.since.bytes >= m.cfg.Bytes {
		m.Request()
	}
}

// Request asks for a checkpoint soon. It does not block.
func (m *Manager) Request() { lifecycle.Signal(m.requests) }

// Advanced requests an update of the mark that records how far the raft log has been applied. It does not block.
func (m *Manager) Advanced() { lifecycle.Signal(m.advanced) }

// MakeSpace asks for a checkpoint that releases as much as it can, because the disk is
// full. It does not block.
func (m *Manager) MakeSpace() { lifecycle.Signal(m.full) }

// AwaitSpace calls MakeSpace and waits up to d for that checkpoint to be taken.
func (m *Manager) AwaitSpace(ctx context.Context, d time.Duration) {
	m.cleared.Shut()
	m.MakeSpace()
	m.cfg.Life.AwaitFor(ctx, &m.cleared, d)
}

// request asks for a checkpoint.
type request struct {
	keep int  // number of checkpoints to keep afterward
	full bool // requested because the disk is full
	done chan error
}

// Take takes a checkpoint now and returns when it is durable. If keep is 1, the files that only the previous
// checkpoint needed are released immediately.
func (m *Manager) Take(ctx context.Context, keep int) error {
	done := make(chan error, 1)
	select {
	case m.now <- request{keep: keep, done: done}:
	case <-ctx.Done():
		return lifecycle.ContextError(lifecycle.Cause(ctx))
	case <-m.cfg.Life.Done():
		return errs.ErrStopped
	}
	return <-done
}

// Run takes the checkpoints. It returns when Config.Life stops.
func (m *Manager) Run() {
	look := m.cfg.Clock.NewTicker(paceLook)
	defer look.Stop()
	m.pace.last = m.cfg.Clock.Now()
	err := m.reserve()
	if err == nil {
		// A crash may have left a temporary file behind, and that file may be plaintext.
		err = m.cfg.FS.RemoveAll(m.indexFile() + ".tmp")
	}
	if err != nil {
		m.cfg.Member.Failed(err)
		return
	}
	for {
		r := request{keep: Keep}
		select {
		case <-m.requests:
			if m.cfg.Space.OK() != nil {
				r.keep = 1
			}
		case r = <-m.now:
		case <-m.full:
			if !m.mayMakeSpace() {
				m.cleared.Open()
				continue
			}
			r.keep, r.full = 1, true // keeping one checkpoint releases more of the log than keeping two
		case <-m.advanced:
			if err := m.markLog(false); err != nil {
				m.cfg.Member.Failed(err)
				return
			}
			continue
		case <-look.C():
			m.index.settle(m.written.Load())
			if err := m.storeCommit(); err != nil {
				m.cfg.Member.Failed(err)
				return
			}
			if !m.dueInPause() {
				continue
			}
		case <-m.cfg.Life.Done():
			return
		}
		start := m.cfg.Clock.Now()
		err := m.take(r.keep)
		m.pace.last = m.cfg.Clock.Now()
		m.pace.took, m.pace.full = m.pace.last.Sub(start), r.full
		if r.full { // other checkpoints do not free as much space as possible
			m.cleared.Open()
		}
		if r.done != nil {
			r.done <- err
		}
	}
}

// mayMakeSpace reports whether a checkpoint could release some of the raft log. A checkpoint at the same index
// as the previous checkpoint can only help if the previous checkpoint was not taken to free space, or if files have
// been deleted since.
func (m *Manager) mayMakeSpace() bool {
	return !m.pace.full || m.cfg.Member.Applied() != m.pace.applied || m.cfg.Clock.Now().Sub(m.pace.last) >= retryPause
}

func (m *Manager) take(keep int) error {
	var c capture
	if err := m.cfg.Member.OnApply(m.cfg.Life.Context(), func() {
		c = m.capture()
		m.pace.taken, m.pace.applied = m.logged.Load(), c.ck.Applied
	}); err != nil {
		return err
	}
	err := m.store(&c, keep)
	if err == nil {
		m.offerIndex(&c)
	}
	return err
}

// Last takes a final checkpoint after all goroutines have ended, so that the next startup has nothing to
// replay. It must not be called after a failure, because the state machine may have stopped in the middle of
// an entry.
func (m *Manager) Last() {
	if m.since.entries == 0 && !m.pending.Load() {
		return
	}
	c := m.capture()
	if c.err == nil {
		c.err = m.makeDurable(&c)
	}
	if c.err == nil {
		c.err = checkpoint.Purge(m.cfg.FS, m.cfg.Dir, Keep)
	}
	if c.err != nil {
		m.cfg.Logger.Warn("failed to take a last checkpoint; the next startup replays the raft log instead", zap.Error(c.err))
	}
}

// Replace calls the install function, which switches to a received snapshot. The ck argument is the snapshot's
// checkpoint, which is already on disk, and the kept argument describes that checkpoint. No checkpoint is written
// during the switch, and older checkpoints are deleted afterward because they refer to another revision log.
// Replace must be called on the apply goroutine.
func (m *Manager) Replace(ck *checkpoint.Checkpoint, kept Kept, install func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := install(); err != nil {
		return err
	}
	m.cfg.Member.Log().Keep(kept.Manifest)
	m.since = since{}
	m.kept, m.size = []Kept{kept}, sizeOf(ck)
	if err := checkpoint.Purge(m.cfg.FS, m.cfg.Dir, 1); err != nil { // the next startup ignores leftovers
		m.cfg.Logger.Warn("failed to remove old checkpoints", zap.Error(err))
	}
	return nil
}
