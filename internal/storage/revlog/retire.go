package revlog

import (
	"context"
	"path"
	"runtime/pprof"
)

// Retire shuts down a log that has been replaced, meaning that the checkpoint on disk names
// another directory. It does not block. Calls that store anything return ErrRetired, including
// calls in progress. Views remain readable: their files are deleted when the last reference is
// released, and all other files immediately. Finally the directory is deleted and the returned channel is
// closed.
//
// If the process exits before that, the directory is deleted at the next startup. Close may be
// called at any time.
func (l *Log) Retire() (gone <-chan struct{}) {
	l.failure.CompareAndSwap(nil, &failure{ErrRetired})
	l.mu.Lock()
	l.mu.retired = true
	l.mu.Unlock()
	l.wake()
	return l.gone
}

// removeRetired does the housekeeping of a retired log. It reports whether everything is
// deleted.
func (l *Log) removeRetired() bool {
	// Taking the lock waits for any spare that is being created. No more spares are created after that.
	l.spareMu.Lock()
	l.mu.Lock()
	unused, captured := l.mu.spares, l.mu.captured
	l.mu.spares, l.mu.captured = nil, nil
	if !l.mu.dropped {
		l.mu.dropped = true
		clear(l.mu.retained)
		l.dropSetLocked(l.mu.set)
		l.mu.set = &segmentSet{refs: 1} // an empty set leaves nothing to reclaim
	}
	l.mu.Unlock()
	l.spareMu.Unlock()
	if captured != nil {
		captured.Release()
	}
	for _, sf := range unused {
		if err := sf.close(); err != nil {
			l.opts.Logger.Warn("closing a segment failed", zapFile(sf.name), zapError(err))
		}
	}
	l.removeUnused()
	return l.removeDir()
}

// removeDir deletes the directory if no file in it is open.
func (l *Log) removeDir() bool {
	l.mu.Lock()
	for _, sf := range l.mu.onDisk {
		if sf != nil {
			l.mu.Unlock()
			return false
		}
	}
	first := !l.mu.removed
	l.mu.removed = true
	l.mu.Unlock()
	if !first {
		return true
	}
	err := l.opts.FS.RemoveAll(l.opts.Dir)
	if err == nil && !l.opts.NoSync {
		err = l.opts.FS.SyncDir(path.Dir(l.opts.Dir))
	}
	if err != nil {
		l.opts.Logger.Warn(
			"failed to delete a replaced revision log; will retry at the next startup",
			zapFile(l.opts.Dir),
			zapError(err),
		)
	}
	close(l.gone)
	return true
}

func (l *Log) isRetired() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.retired
}

func (l *Log) startHousekeeper() {
	go pprof.Do(context.Background(), pprof.Labels("keelson", "revlog housekeeper"), func(context.Context) {
		l.runHousekeeper()
	})
}
