package checkpointer

import (
	"errors"
	"path"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// capture is a checkpoint that is not on disk yet.
type capture struct {
	log      *revlog.Log
	ck       checkpoint.Checkpoint
	conf     *pb.ConfState
	manifest revlog.Manifest
	bytes    int64 // bytes of raft log since the previous checkpoint
	image    mvcc.Image
	whole    bool // whether image is valid
	err      error
}

// errReplaced means that a received snapshot has replaced the captured state.
var errReplaced = errors.New("a snapshot was installed while the checkpoint was being written")

// replaced reports whether the captured state is no longer in use. The caller must hold mu or be on the log
// goroutine.
func (m *Manager) replaced(c *capture) bool { return c.log != m.cfg.Member.Log() }

// capture runs on the apply goroutine.
func (m *Manager) capture() capture {
	start := m.cfg.Clock.Now()
	defer func() { m.cfg.Metrics.CheckpointEncodeTook(m.cfg.Clock.Now().Sub(start)) }()
	kv := m.cfg.Machine.KV
	// A new view releases files that were rewritten since the last one.
	kv.Renew()
	kv.Publish()
	pos := kv.Capture()
	c := capture{log: m.cfg.Member.Log(), conf: m.cfg.Machine.Members.ConfState(), bytes: m.since.bytes}
	c.manifest = c.log.Capture()
	if c.ck, c.err = m.cfg.Describe(pos, c.conf); c.err != nil {
		return c
	}
	c.ck.Log = c.manifest.AppendTo(nil)
	// The history can be dropped at any time, so this must come after the capture of the manifest.
	if from := m.cfg.Space.HistoryFrom(); from > 0 {
		addHistory(&c.ck, from)
	}
	c.image, c.whole = kv.Image()
	m.since = since{}
	m.pending.Store(true)
	return c
}

// store makes a capture durable and releases what it supersedes. A full disk is not fatal: the raft log is
// kept and the checkpoint is retried later.
func (m *Manager) store(c *capture, keep int) error {
	start := m.cfg.Clock.Now()
	if c.err == nil {
		m.cfg.Logger.Info("triggering snapshot", zap.Uint64("local-member-applied-index", uint64(c.ck.Applied)))
		c.err = m.makeDurable(c)
	}
	if errors.Is(c.err, errReplaced) {
		return nil // there is a newer checkpoint
	}
	if c.err != nil {
		if !errors.Is(c.err, vfs.ErrNoSpace) {
			m.cfg.Member.Failed(c.err)
		}
		m.cfg.Logger.Error("failed to take a checkpoint", zap.Error(c.err))
		return c.err
	}
	err := m.cfg.Replica.OnLog(func() error {
		if m.replaced(c) {
			return errReplaced // the log already records the received snapshot
		}
		return m.cfg.WAL.SaveSnapshot(c.ck.Applied, c.ck.AppliedTerm, c.conf)
	})
	if errors.Is(err, errReplaced) {
		return nil
	}
	if err != nil {
		return err
	}
	took := m.cfg.Clock.Now().Sub(start)
	m.cfg.Metrics.CheckpointTaken(took)
	m.cfg.Logger.Info("saved snapshot to disk",
		zap.Uint64("snapshot-index", uint64(c.ck.Applied)), zap.Duration("took", took))
	err = m.release(c, keep)
	m.cfg.Space.Measure()
	return err
}

// makeDurable syncs the segments and the raft log mark, and then writes the checkpoint file.
func (m *Manager) makeDurable(c *capture) error {
	// The slowest step needs no lock, because the captured part of a log does not change.
	if err := c.log.SyncTo(c.manifest); err != nil && !errors.Is(err, revlog.ErrRetired) {
		return err
	}
	if err := m.markLog(true); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.replaced(c) {
		return errReplaced
	}
	start := m.cfg.Clock.Now()
	if _, err := checkpoint.Write(m.files, m.cfg.Dir, &c.ck); err != nil {
		return err
	}
	c.log.Keep(c.manifest)
	m.pending.Store(false)
	m.cfg.Metrics.CheckpointSyncTook(m.cfg.Clock.Now().Sub(start))
	m.size = sizeOf(&c.ck)
	if n := len(m.kept); n > 0 && m.kept[n-1].Applied == c.ck.Applied {
		m.kept = m.kept[:n-1] // same file, written anew
	}
	m.kept = append(m.kept, Kept{c.ck.Applied, c.manifest})
	return nil
}

// sizeOf estimates the size of a checkpoint file in bytes.
func sizeOf(ck *checkpoint.Checkpoint) int64 {
	size := len(ck.Log)
	for _, sec := range ck.Sections {
		size += len(sec.Data)
	}
	return int64(size)
}

// markLog records how far the raft log has been applied. After a snapshot is installed, there is no mark until
// the next entry is applied.
func (m *Manager) markLog(sync bool) error {
	mark, ok := m.cfg.WAL.Mark(m.cfg.Member.Applied())
	if !ok {
		return nil
	}
	mark.Generation = m.cfg.Machine.Generation.Lineage().ID
	err := wal.WriteMark(m.cfg.FS, path.Join(m.cfg.Dir, wal.MarkName), mark, sync)
	if errors.Is(err, vfs.ErrNoSpace) {
		return nil // the previous mark is still valid
	}
	return err
}

// Fence makes the member refuse to start unless its raft log reaches the given index. It is used when the log has
// lost entries that this member acknowledged, because the member must not vote without those entries. It must be
// called after all goroutines have ended.
func (m *Manager) Fence(had base.Index) {
	mark := wal.Mark{Index: had, Generation: m.cfg.Machine.Generation.Lineage().ID}
	if err := wal.WriteMark(m.cfg.FS, path.Join(m.cfg.Dir, wal.MarkName), mark, true); err != nil {
		m.cfg.Logger.Warn("the next startup may not immediately notice that the raft log has lost entries", zap.Error(err))
	}
}

// reserve preallocates space for the next checkpoint, so that the member can recover from a full disk: even
// the raft log can be released only after a checkpoint.
func (m *Manager) reserve() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reserveLocked()
}

// reserveLocked allows for the next checkpoint to be larger than the last. On a nearly full disk it settles
// for the same size.
func (m *Manager) reserveLocked() error {
	err := checkpoint.Reserve(m.files, m.cfg.Dir, 1<<20+2*m.size)
	if errors.Is(err, vfs.ErrNoSpace) {
		err = checkpoint.Reserve(m.files, m.cfg.Dir, 16<<10+m.size)
	}
	if errors.Is(err, vfs.ErrNoSpace) {
		return nil // there may be space by the time the checkpoint is written
	}
	return err
}

// minLogSpace is the remaining capacity, in bytes, below which the raft log counts as full.
const minLogSpace = 4 << 10

// release deletes the segments and raft log files that only older checkpoints needed.
func (m *Manager) release(c *capture, keep int) error {
	oldest, newest, err := m.releaseFiles(c, keep)
	if err != nil || newest == 0 {
		return err
	}
	catchUp := base.Index(m.cfg.CatchUpEntries)
	if m.cfg.Space.OK() == nil {
		if newest > catchUp && m.cfg.HoldsLog(min(oldest, newest-catchUp)) {
			return nil // the next checkpoint tries again
		}
		return m.releaseLog(oldest, newest, catchUp)
	}
	// On a full disk nothing is kept for members that lag.
	if err := m.releaseLog(oldest, newest, 0); err != nil {
		return err
	}
	if err := m.cfg.WAL.PurgeReleased(); err != nil {
		return err
	}
	m.cfg.WAL.AwaitSpace()
	// At startup the revision log may have taken the space for the raft log's next file. Without that file not
	// even a delete can be written.
	if free, ahead := m.cfg.WAL.FreeSpace(); !ahead && free < minLogSpace {
		if err := m.cfg.Member.Log().GiveUpSpare(m.cfg.WAL.RetrySpare); err != nil {
			return err
		}
	}
	m.cfg.Member.Log().MakeSpares()
	if m.cfg.Space.OK() != nil {
		m.cfg.Logger.Warn("the disk is full, and nothing is left that could be given back")
	}
	return nil
}

// releaseFiles deletes older checkpoints and the segments that only those checkpoints needed. It returns the
// indexes of the oldest and the newest remaining checkpoint, or zeros if the captured state has been replaced.
func (m *Manager) releaseFiles(c *capture, keep int) (oldest, newest base.Index, err error) {
	left, err := m.purge(c, keep)
	if err != nil || len(left) == 0 {
		return 0, 0, err
	}
	manifests := make([]revlog.Manifest, len(left))
	for i, k := range left {
		manifests[i] = k.Manifest
	}
	// Deleting is slow, so it is done without the lock. If a snapshot is installed in the meantime, this whole log
	// is deleted anyway.
	c.log.Retain(manifests...)
	return left[0].Applied, left[len(left)-1].Applied, nil
}

// purge deletes old checkpoints and returns those that remain. The keep argument is the number of checkpoints
// to keep.
func (m *Manager) purge(c *capture, keep int) ([]Kept, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.replaced(c) {
		return nil, nil
	}
	if err := checkpoint.Purge(m.cfg.FS, m.cfg.Dir, keep); err != nil {
		return nil, err
	}
	if n := len(m.kept); n > keep {
		m.kept = m.kept[n-keep:]
	}
	return slices.Clone(m.kept), m.reserveLocked()
}

// releaseLog releases the raft log before the oldest checkpoint. For the sake of lagging members it keeps catchUp
// entries before the newest checkpoint, unless those entries are in files whose encryption is outdated.
func (m *Manager) releaseLog(oldest, newest, catchUp base.Index) error {
	var first base.Index
	if newest > catchUp {
		first = min(oldest, newest-catchUp)
	}
	if outdated := m.cfg.WAL.Outdated(); outdated <= oldest+1 {
		first = max(first, outdated)
	}
	if first == 0 {
		return nil
	}
	if err := m.cfg.Replica.Compact(first); err != nil {
		return err
	}
	return m.cfg.WAL.ReleaseTo(first)
}
