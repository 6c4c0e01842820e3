package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base"
)

// ReleaseTo releases the segments whose entries all lie below index: it closes
// and unlocks them, and their entries can no longer be read. It then deletes the
// oldest released files while there are more than Options.MaxFiles, or while any of
// them is outdated (see Keys.Outdated). The caller must have a durable state that includes all
// entries before index.
//
// Any goroutine may call it. If a file cannot be deleted, the error is returned
// and the next call retries; the log itself is not affected.
func (w *WAL) ReleaseTo(index base.Index) error {
	w.release.Lock()
	defer w.release.Unlock()
	dropped, held := w.dropTo(index)
	for _, seg := range dropped {
		w.release.files = append(w.release.files, path.Base(seg.name))
	}
	err := releaseAll(dropped)
	return errors.Join(err, w.purge(held))
}

// PurgeReleased deletes all released files, regardless of Options.MaxFiles. It is
// called when the disk is full.
func (w *WAL) PurgeReleased() error {
	w.release.Lock()
	defer w.release.Unlock()
	had := len(w.release.files)
	err := w.purgeTo(0)
	if len(w.release.files) < had {
		w.spare.retry() // before the space is used for something else
	}
	return err
}

// dropTo removes the segments below the given raft index from w.index. A segment can be dropped if the
// next segment begins at or below that index.
func (w *WAL) dropTo(index base.Index) (dropped []*segment, held int) {
	w.index.Lock()
	defer w.index.Unlock()
	segs := w.index.segs
	n := len(segs) - 1
	for n > 0 && segs[n].first > index {
		n--
	}
	if n <= 0 {
		return nil, len(segs)
	}
	w.index.table.release(segs[n].seq)
	w.index.segs = append([]*segment(nil), segs[n:]...)
	return segs[:n], len(w.index.segs)
}

// purge deletes released files, oldest first, so that the remaining files are a
// log without a gap at any moment.
func (w *WAL) purge(held int) error {
	keep := len(w.release.files)
	if w.opts.MaxFiles > 0 {
		keep = min(keep, max(w.opts.MaxFiles-held, 0))
	}
	if w.opts.Keys == nil {
		return w.purgeTo(keep)
	}
	return errors.Join(w.purgeTo(min(keep, w.upToDate())), w.removeBroken())
}

// purgeTo deletes the oldest released files until only the given number remain.
func (w *WAL) purgeTo(keep int) error {
	files := w.release.files
	removed := false
	for len(files) > keep {
		name := w.opts.path(files[0])
		if err := w.opts.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("wal: delete released segment: %w", err)
		}
		w.opts.Logger.Info("purged", zap.String("path", name))
		files = files[1:]
		w.release.files = files
		removed = true
	}
	if !removed {
		return nil
	}
	if err := w.barrier(func() error { return w.opts.FS.SyncDir(w.opts.Dir) }); err != nil {
		return fmt.Errorf("wal: delete released segments: %w", err)
	}
	return nil
}
