package wal

import (
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
)

// WAL is an open log. Its segments are open until they are released, and locked so
// that neither etcd nor a second member uses the directory.
type WAL struct {
	// Set once.
	opts     Options
	metadata []byte
	spare    *spare

	// failure is set by the first failed write or sync and never cleared.
	failure atomic.Pointer[error]

	// tail is where records are written. Its lock serializes Append,
	// SaveSnapshot and Close, and is held during writes and syncs.
	tail struct {
		sync.Mutex
		seg      *segment
		off      int64 // end of the last record
		capacity int64 // the file is preallocated up to here
		sum      chain // running checksum after the last record
		state    hardState
		closed   bool
		// batchBytes is the moving average of the size of a write.
		batchBytes int64
		unsynced   int64 // bytes written since the last sync
		// snapshot is the last record that SaveSnapshot wrote.
		snapshot []byte

		// Buffers of one batch, reused by the next.
		buf       []byte
		head      [wire.RaftEntryHeadBytes]byte
		locations []location
	}

	// index is for readers. Its lock is never held during disk access. It may
	// be taken while tail's lock is held, never the other way round.
	index struct {
		sync.RWMutex
		table table
		segs  []*segment // not released, in order
	}

	leaving atomic.Bool // see Leave

	// left holds tail.capacity - tail.off, so that the value can be read without locking w.tail.
	left atomic.Int64

	// release serializes ReleaseTo.
	release struct {
		sync.Mutex
		files []string // base names of files that are released but not yet deleted, oldest first
	}
}

// FirstIndex returns the index of the first entry that ReadEntries can return, or LastIndex()+1 if
// there is none.
func (w *WAL) FirstIndex() base.Index {
	w.index.RLock()
	defer w.index.RUnlock()
	return w.index.table.first()
}

// LastIndex returns the last entry of the log, or the index of the snapshot that
// replaced it.
func (w *WAL) LastIndex() base.Index {
	w.index.RLock()
	defer w.index.RUnlock()
	return w.index.table.last()
}

// Last returns the term of the entry at LastIndex, or 0 if it is unknown, together with that index.
func (w *WAL) Last() (base.Term, base.Index) {
	w.index.RLock()
	defer w.index.RUnlock()
	last := w.index.table.last()
	term, _ := w.index.table.term(last)
	return term, last
}

// Term returns the term of an entry from FirstIndex()-1 to LastIndex(). The error
// is ErrCompacted before that range, and at FirstIndex()-1 if that term is
// unknown. It is ErrUnavailable after it.
func (w *WAL) Term(i base.Index) (base.Term, error) {
	w.index.RLock()
	defer w.index.RUnlock()
	if i > w.index.table.last() {
		return 0, fmt.Errorf("%w: index %d, last %d", ErrUnavailable, i, w.index.table.last())
	}
	term, ok := w.index.table.term(i)
	if !ok {
		return 0, fmt.Errorf("%w: index %d, first %d", ErrCompacted, i, w.index.table.first())
	}
	return term, nil
}

// SpaceOK returns nil while the next segment exists or is being created.
// Otherwise it returns the error of creating it, vfs.ErrNoSpace on a full disk;
// the current segment still accepts entries then. A call may start another
// attempt, at most one per second, whose result a later call returns.
func (w *WAL) SpaceOK() error {
	if err := w.failed(); err != nil {
		return err
	}
	return w.spare.check()
}

// FreeSpace returns how many bytes Append can write even if the disk is full: the rest
// of the current segment, plus the next segment if that is ready. Some of the space is reserved for
// hard states and snapshot records. The second result reports whether the next segment is ready; a batch
// larger than both segments may then still fit, because a segment can grow. FreeSpace never waits.
func (w *WAL) FreeSpace() (bytes int64, ahead bool) {
	bytes = w.left.Load() - w.opts.FirstBytes/reserveShare
	next, ahead := w.spare.ready()
	if ahead {
		bytes += next
	}
	return bytes, ahead
}

// AwaitSpace waits while the next segment is being created and reports whether it
// exists.
func (w *WAL) AwaitSpace() bool { return w.spare.await() }

// reserveShare reserves 1/reserveShare of the smallest segment, which is
// enough for 2000 snapshot records or 4000 elections.
const reserveShare = 8

func (w *WAL) failed() error {
	if p := w.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// fail makes a storage error permanent and returns the first one.
func (w *WAL) fail(op string, cause error) error {
	err := fmt.Errorf("%w: %s: %w", ErrFailed, op, cause)
	if w.failure.CompareAndSwap(nil, &err) {
		w.opts.Logger.Error("the write-ahead log failed and accepts nothing more",
			zap.String("dir", w.opts.Dir), zap.String("operation", op), zap.Error(cause))
	}
	return w.failed()
}

// Close syncs the log, stops its goroutine, and closes and unlocks the files.
// Reads in progress finish first.
func (w *WAL) Close() error {
	w.tail.Lock()
	defer w.tail.Unlock()
	if w.tail.closed {
		return nil
	}
	w.tail.closed = true
	var errs []error
	if w.failed() == nil {
		if err := w.syncTailLocked(w.tail.seg.file.SyncData); err != nil {
			errs = append(errs, w.fail("sync at close", err))
		}
	}
	w.spare.close()
	w.index.Lock()
	segs := w.index.segs
	w.index.segs = nil
	w.index.Unlock()
	return errors.Join(append(errs, releaseAll(segs))...)
}

// lockFile locks a segment against other processes.
func lockFile(f vfs.File) error {
	err := f.TryLock()
	if errors.Is(err, vfs.ErrLocked) {
		return fmt.Errorf("wal: %s is in use, is another member running on this data directory?: %w", f.Name(), err)
	}
	return err
}

func (o Options) path(name string) string { return path.Join(o.Dir, name) }
