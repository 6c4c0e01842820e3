package checkpointer

import (
	"errors"
	"path"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/encryption"
)

// The index file lets a member load the key index at startup instead of rebuilding it from the whole revision
// log. It is written after a checkpoint and describes that checkpoint. No data depends on the file, so it is
// written slowly, and rarely enough to cost little compared with the log:
//
//	raft log since the last file    at least IndexBytes, and at least half the file's size
//	time since the last file        the file's size divided by a rate, which is higher
//	                                while there are few writes
//
// A finished compaction also makes a new file due, because the old file is slower to load and contains the
// names of deleted keys. Receiving a snapshot has the same effect, because it makes the old file unusable.
const (
	// indexPerSecond and indexPerSecondQuiet are the long-term disk bandwidth, in bytes per second, that index
	// files may use under load and while the member is quiet.
	indexPerSecond      = 512 << 10
	indexPerSecondQuiet = 4 << 20
	// An index file is written at indexPace bytes per second, with a pause after every indexPause bytes, which is
	// about 3 ms of work.
	indexPace  = 32 << 20
	indexPause = 256 << 10
	// indexRetry is how long to wait for an index file to be written, and before retrying after a failure.
	indexRetry = time.Minute
)

// index describes the last index file, to decide when the next one is due.
type index struct {
	bytes     int64         // bytes of raft log since the file was written
	compacted int64         // the file's compaction revision
	origin    uint32        // origin of its revision log
	size      int64         // its length, or 0 if there is no file
	next      time.Time     // earliest time for the next file
	settled   *writtenIndex // the write that size and next were derived from
}

// writtenIndex is the last index file that was written. After a failure its size is 0.
type writtenIndex struct {
	size int64
	at   time.Time
}

// bytesPerRecord estimates how much raft log one record corresponds to.
const bytesPerRecord = 100

func (m *Manager) recoveredIndex() index {
	i := index{origin: m.cfg.Member.Log().Origin()}
	if file, lag := m.cfg.Machine.KV.LoadedIndex(); file.Revision > 0 {
		i.bytes, i.compacted = lag*bytesPerRecord, file.CompactRev
		if info, err := m.cfg.FS.Stat(m.indexFile()); err == nil {
			i.size = info.Size
		}
	}
	return i
}

func (m *Manager) indexFile() string { return path.Join(m.cfg.Dir, mvcc.IndexFileName) }

// indexDue reports whether an index file should be written now, given the bytes of raft log since the last
// checkpoint. No file is due during a compaction.
func (m *Manager) indexDue(bytes int64, now time.Time) bool {
	i := &m.index
	switch {
	case now.Before(i.next), m.cfg.Compactor.UnderWay(), m.cfg.Space.OK() != nil:
		return false
	case i.settled != nil && i.settled.size == 0: // the last write failed
		return true
	case i.size == 0:
		// The threshold applies only to the first index file. A store that has since shrunk below the threshold
		// still replaces its file.
		return m.cfg.Member.Log().Stats().Records >= m.cfg.IndexRecords
	case i.origin != m.cfg.Member.Log().Origin():
		return true
	}
	if !m.pace.quiet && now.Before(i.next.Add(atPace(i.size, indexPerSecond)-atPace(i.size, indexPerSecondQuiet))) {
		return false
	}
	return m.cfg.Compactor.Finished() != i.compacted || i.bytes+bytes >= max(m.cfg.IndexBytes, i.size/2)
}

// atPace returns how long it takes to write the given number of bytes at the given rate.
func atPace(bytes, perSecond int64) time.Duration {
	return time.Duration(bytes / 1024 * int64(time.Second) / (perSecond / 1024))
}

// offerIndex hands the index of a durable checkpoint to RunIndex, if another file is due.
func (m *Manager) offerIndex(c *capture) {
	i, now := &m.index, m.cfg.Clock.Now()
	i.bytes += c.bytes
	if err := m.dropOutdated(); err != nil {
		m.cfg.Logger.Warn("failed to delete files whose encryption is outdated", zap.Error(err))
	}
	if !m.indexDue(0, now) || !c.whole { // the image is not valid if a compaction has ended since
		return
	}
	i.next = now.Add(indexRetry)
	select {
	case m.images <- c.image:
		i.bytes, i.compacted, i.origin = 0, c.ck.CompactRev, c.image.Origin()
	default: // the previous index file is still being written
	}
}

// dropOutdated deletes the index file and the copies of damaged checkpoints if their encryption is outdated.
// Otherwise they would remain until the next index file is due, or forever.
func (m *Manager) dropOutdated() error {
	if m.cfg.Keys == nil {
		return nil
	}
	names, err := m.cfg.FS.List(m.cfg.Dir)
	for _, name := range names {
		if name != mvcc.IndexFileName && !strings.HasSuffix(name, ".broken") {
			continue
		}
		number, _, rerr := encryption.ReadKeyring(m.cfg.FS, path.Join(m.cfg.Dir, name))
		if rerr != nil || !m.cfg.Keys.Outdated(number) { // a damaged file does not count as plaintext
			continue
		}
		err = errors.Join(err, m.cfg.FS.RemoveAll(path.Join(m.cfg.Dir, name)))
		if name == mvcc.IndexFileName {
			m.index.size = 0
		}
	}
	return err
}

// settle records an index file that was written since the last call.
func (i *index) settle(w *writtenIndex) {
	if w != nil && w != i.settled {
		i.settled, i.size = w, w.size
		i.next = w.at.Add(atPace(w.size, indexPerSecondQuiet))
	}
}

// RunIndex writes the index files. It returns when Config.Life stops.
func (m *Manager) RunIndex() {
	for {
		select {
		case im := <-m.images:
			m.writeIndex(im)
		case <-m.cfg.Life.Done():
			return
		}
	}
}

func (m *Manager) writeIndex(im mvcc.Image) {
	start := m.cfg.Clock.Now()
	owed := 0
	size, err := im.Write(m.files, m.indexFile(), func(n int) error {
		owed += n
		if owed < indexPause {
			return nil
		}
		pause := atPace(int64(owed), indexPace)
		owed = 0
		if !m.cfg.Life.Sleep(m.cfg.Life.Context(), pause) {
			return errs.ErrStopped
		}
		return nil
	})
	now := m.cfg.Clock.Now()
	switch {
	case errors.Is(err, errs.ErrStopped):
	case err != nil:
		m.cfg.Logger.Warn("failed to write the index file; the next startup will rebuild the index from the revision log",
			zap.Error(err))
		m.written.Store(&writtenIndex{at: now.Add(indexRetry)})
	default:
		m.cfg.Logger.Info(
			"wrote the index file",
			zap.Int64("revision", im.Revision()),
			zap.Int64("bytes", size),
			zap.Duration("took", now.Sub(start)),
		)
		m.written.Store(&writtenIndex{size, now})
	}
}
