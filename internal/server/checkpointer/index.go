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

// With the index file a start loads the key index instead of building it from the whole revision
// log. After a checkpoint the index of that checkpoint is written. No data depends on the file, so
// it is written slowly, and so rarely that it costs little compared with the log:
//
//	bytes of raft log since the last one    at least IndexBytes and half its size
//	time since the last one                 its size at a pace, a faster one while
//	                                        few writes come
//
// A finished compaction makes it due, too: the old file is slower to load, and has the names of
// deleted keys. So does a received state, for which the old file cannot be used.
const (
	// indexPerSecond is what index files may take of the disk in the long run, under
	// load and while it is quiet.
	indexPerSecond      = 512 << 10
	indexPerSecondQuiet = 4 << 20
	// indexPace is how fast one is written, with a pause after so many bytes, which are
	// some 3 ms of work.
	indexPace  = 32 << 20
	indexPause = 256 << 10
	// indexRetry is how long to wait for the outcome of one, or after one could not be
	// written.
	indexRetry = time.Minute
)

// index says when another index file is due.
type index struct {
	bytes     int64         // of raft log since the last one
	compacted int64         // its compaction
	origin    uint32        // of its revision log
	size      int64         // its length, 0 when there is none
	next      time.Time     // not before
	settled   *writtenIndex // what size and next are from
}

// writtenIndex is the last index file that was written. After a failure its size is 0.
type writtenIndex struct {
	size int64
	at   time.Time
}

// bytesPerRecord is about what a record has in the raft log.
const bytesPerRecord = 100

func (m *Manager) recoveredIndex() index {
	i := index{origin: m.Member.Log().Origin()}
	if file, lag := m.Machine.KV.LoadedIndex(); file.Revision > 0 {
		i.bytes, i.compacted = lag*bytesPerRecord, file.CompactRev
		if info, err := m.FS.Stat(m.indexFile()); err == nil {
			i.size = info.Size
		}
	}
	return i
}

func (m *Manager) indexFile() string { return path.Join(m.Dir, mvcc.IndexFileName) }

// indexDue reports whether an index file is to be written now, with bytes of raft log
// after the last checkpoint. It waits for the end of a compaction.
func (m *Manager) indexDue(bytes int64, now time.Time) bool {
	i := &m.index
	switch {
	case now.Before(i.next), m.Compactor.UnderWay(), m.Space.OK() != nil:
		return false
	case i.settled != nil && i.settled.size == 0: // the last one has failed
		return true
	case i.size == 0: // a store that has shrunk replaces the file that it has
		return m.Member.Log().Stats().Records >= m.IndexRecords
	case i.origin != m.Member.Log().Origin():
		return true
	}
	if !m.pace.quiet && now.Before(i.next.Add(atPace(i.size, indexPerSecond)-atPace(i.size, indexPerSecondQuiet))) {
		return false
	}
	return m.Compactor.Finished() != i.compacted || i.bytes+bytes >= max(m.IndexBytes, i.size/2)
}

// atPace is how long so many bytes take.
func atPace(bytes, perSecond int64) time.Duration {
	return time.Duration(bytes / 1024 * int64(time.Second) / (perSecond / 1024))
}

// offerIndex hands the index of a durable checkpoint to RunIndex, if another file is due.
func (m *Manager) offerIndex(c *capture) {
	i, now := &m.index, m.Clock.Now()
	i.bytes += c.bytes
	if err := m.dropOutdated(); err != nil {
		m.Logger.Warn("failed to delete files whose encryption is outdated", zap.Error(err))
	}
	if !m.indexDue(0, now) || !c.whole { // it is not whole if a compaction ended since
		return
	}
	i.next = now.Add(indexRetry)
	select {
	case m.images <- c.image:
		i.bytes, i.compacted, i.origin = 0, c.ck.CompactRev, c.image.Origin()
	default: // the one before is still being written
	}
}

// dropOutdated deletes the index file, and copies of damaged checkpoints, if their encryption is
// outdated. Otherwise they would stay until another index file is due, or for ever.
func (m *Manager) dropOutdated() error {
	if m.Keys == nil {
		return nil
	}
	names, err := m.FS.List(m.Dir)
	for _, name := range names {
		if name != mvcc.IndexFileName && !strings.HasSuffix(name, ".broken") {
			continue
		}
		number, _, rerr := encryption.ReadKeyring(m.FS, path.Join(m.Dir, name))
		if rerr != nil || !m.Keys.Outdated(number) { // a damaged one is not plaintext
			continue
		}
		err = errors.Join(err, m.FS.RemoveAll(path.Join(m.Dir, name)))
		if name == mvcc.IndexFileName {
			m.index.size = 0
		}
	}
	return err
}

// settle takes note of an index file that was written meanwhile.
func (i *index) settle(w *writtenIndex) {
	if w != nil && w != i.settled {
		i.settled, i.size = w, w.size
		i.next = w.at.Add(atPace(w.size, indexPerSecondQuiet))
	}
}

// RunIndex writes the index files. It ends with Config.Life.
func (m *Manager) RunIndex() {
	for {
		select {
		case im := <-m.images:
			m.writeIndex(im)
		case <-m.Life.Done():
			return
		}
	}
}

func (m *Manager) writeIndex(im mvcc.Image) {
	start := m.Clock.Now()
	owed := 0
	size, err := im.Write(m.files, m.indexFile(), func(n int) error {
		owed += n
		if owed < indexPause {
			return nil
		}
		pause := atPace(int64(owed), indexPace)
		owed = 0
		if !m.Life.Sleep(m.Life.Context(), pause) {
			return errs.ErrStopped
		}
		return nil
	})
	now := m.Clock.Now()
	switch {
	case errors.Is(err, errs.ErrStopped):
	case err != nil:
		m.Logger.Warn("failed to write the index file; the next start makes the index from the revision log", zap.Error(err))
		m.written.Store(&writtenIndex{at: now.Add(indexRetry)})
	default:
		m.Logger.Info(
			"wrote the index file",
			zap.Int64("revision", im.Revision()),
			zap.Int64("bytes", size),
			zap.Duration("took", now.Sub(start)),
		)
		m.written.Store(&writtenIndex{size, now})
	}
}
