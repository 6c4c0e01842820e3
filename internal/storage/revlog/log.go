package revlog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// Log is a revision log. The package comment says which goroutine may call what.
type Log struct {
	opts Options // set once

	app appender // owned by the applier

	failure  atomic.Pointer[failure]
	dirDirty atomic.Bool // files were created since the last SyncDir
	liveMaps atomic.Bool // mappings show later writes, see initFile
	reported struct {    // sizes of the active segment at the last Publish
		bytes, records atomic.Int64
		free           atomic.Int64 // preallocated and unused
	}

	// Locks are taken in this order. mu is never held during disk access.
	reclaiming turn       // one Reclaim or Rewrite at a time
	durable    turn       // serializes SyncTo and finishing a segment; guards segFile.synced and finished
	spareMu    sync.Mutex // one creation of spares at a time
	removing   sync.Mutex // one removal of files at a time

	mu struct {
		sync.Mutex
		set    *segmentSet // the current set; the log holds one reference to it
		nextID uint64      // ID of the next file
		// activeDead marks the dead records of the active segment.
		activeDead *deadSet
		// captured is the view from the last Capture. It pins the files of the
		// checkpoint that is being written.
		captured *View
		// onDisk has an entry for every segment file in the directory except the spares. The value is nil
		// if the file is not open.
		onDisk   map[uint64]*segFile
		retained map[uint64]bool // IDs of the segments that checkpoints on disk refer to
		idle     []*segFile      // files that are in no set; removeUnused closes them
		closed   bool
		retired  bool  // Retire was called
		dropped  bool  // the retired log has dropped its own references
		removed  bool  // the retired log's directory was deleted
		held     int64 // see Hold

		spares     []*segFile // the next segments, preallocated
		spareErr   error      // why there are not enough spares
		spareTried time.Time
	}

	// wakeup holds at most one token, which is enough because the housekeeper checks for every kind of work each
	// time it wakes.
	wakeup  chan struct{}
	stop    chan struct{}
	stopped chan struct{}
	readers sync.WaitGroup // goroutines of readAhead
	gone    chan struct{}  // closed when a retired log is deleted
}

// turn is a mutex built on a channel, for holders that may pause, wait for the disk or ask other members for a record.
// The simulator's clock stops while a goroutine waits for a sync.Mutex, so such a holder would never continue.
type turn chan struct{}

func (t turn) take() { t <- struct{}{} }
func (t turn) give() { <-t }

// failure is a storage error that ended the log.
type failure struct{ err error }

func newLog(opts Options) *Log {
	l := &Log{
		opts:    opts,
		wakeup:  make(chan struct{}, 1),
		stop:    make(chan struct{}),
		stopped: make(chan struct{}),
		gone:    make(chan struct{}),

		reclaiming: make(turn, 1),
		durable:    make(turn, 1),
	}
	l.mu.onDisk = map[uint64]*segFile{}
	l.mu.retained = map[uint64]bool{}
	l.mu.activeDead = &deadSet{}
	l.mu.held = holdsNothing
	return l
}

// Create creates an empty log. It deletes all segment files in the directory: without
// a checkpoint they cannot be used.
func Create(opts Options) (*Log, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	l := newLog(opts)
	l.mu.nextID = 1
	names, err := l.listDir()
	if err == nil {
		err = l.adoptDir(Manifest{NextID: 0}, names)
	}
	if err != nil {
		return nil, err
	}
	first, err := l.newFile(opts.FirstBytes)
	if err != nil {
		return nil, fmt.Errorf("revlog: first segment: %w", err)
	}
	l.mapActive(first, first.capacity)
	l.app.start(first)
	l.mu.onDisk[first.id] = first
	l.mu.set = newSet(nil, first)
	l.run()
	return l, nil
}

// run creates the spares and starts the housekeeper.
func (l *Log) run() {
	l.report()
	l.MakeSpares()
	if l.opts.Inline {
		close(l.stopped)
		return
	}
	l.startHousekeeper()
}

// runHousekeeper works whenever it is woken, until Close, or until a retired log is
// deleted.
func (l *Log) runHousekeeper() {
	defer close(l.stopped)
	for {
		select {
		case <-l.stop:
			return
		case <-l.wakeup:
			if l.housekeep() {
				return
			}
		}
	}
}

// housekeep does all pending background work. It returns true if a retired log has been
// deleted, so that no more work will follow.
func (l *Log) housekeep() (done bool) {
	if l.isRetired() {
		return l.removeRetired()
	}
	l.MakeSpares()
	l.finishSealed()
	l.removeUnused()
	return false
}

// wake makes the housekeeper look for work. The caller must hold no lock, since with
// Options.Inline the work is done here.
func (l *Log) wake() {
	if l.opts.Inline {
		l.housekeep()
		return
	}
	select {
	case l.wakeup <- struct{}{}:
	default:
	}
}

// fail makes a storage error permanent and returns the first one.
func (l *Log) fail(err error) error {
	f := &failure{fmt.Errorf("revlog: storage failed: %w", err)}
	if l.failure.CompareAndSwap(nil, f) {
		l.opts.Logger.Error("revision log stops after a storage error", zap.String("dir", l.opts.Dir), zap.Error(err))
	}
	return l.failure.Load().err
}

// failed returns the error that caused the log to fail, or nil if the log has not failed.
func (l *Log) failed() error {
	if f := l.failure.Load(); f != nil {
		return f.err
	}
	return nil
}

// Close stops the housekeeper and closes the files. Files that a View still reads are
// closed when it is released. Nothing is flushed, because the raft log has whatever SyncTo
// has not made durable. No other method may be called during or after Close. If the log had
// already failed, Close returns that error.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.mu.closed {
		l.mu.Unlock()
		return ErrClosed
	}
	l.mu.Unlock()
	close(l.stop)
	<-l.stopped
	l.readers.Wait()

	err := l.failed()
	if errors.Is(err, ErrRetired) {
		err = nil
	}
	l.failure.CompareAndSwap(nil, &failure{ErrClosed})
	l.mu.Lock()
	l.mu.closed = true
	captured, unused := l.mu.captured, l.mu.spares
	l.mu.captured, l.mu.spares = nil, nil
	l.dropSetLocked(l.mu.set)
	l.mu.Unlock()
	if captured != nil {
		captured.Release()
	}
	for _, sf := range unused {
		err = errors.Join(err, sf.close(), l.opts.FS.Remove(sf.name))
	}
	l.removeUnused()
	return err
}

func zapFile(name string) zap.Field { return zap.String("file", name) }
func zapError(err error) zap.Field  { return zap.Error(err) }
