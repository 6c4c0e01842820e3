package wal

import (
	"errors"
	"io"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
)

// repairTail prepares the last segment for writing at the scanner's offset, the
// end of the last good record. Anything after it is copied to a .broken file and
// truncated, and the file is preallocated again. The torn argument is the reason why the scanner
// stopped, or nil if it stopped at zeros.
//
// The truncation is synced before the first new record. Otherwise the old bytes
// could reappear after the new records in another crash.
func (w *WAL) repairTail(s *scanner, seg *segment, torn *badFrame) error {
	end, err := s.written()
	if err != nil {
		return err
	}
	capacity := (max(s.size, w.opts.FirstBytes) + 7) &^ 7 // a length word fits as a whole, or not at all
	if torn != nil || end > s.off {
		reason := "bytes behind the last record"
		if torn != nil {
			reason = torn.reason
		}
		w.opts.Logger.Warn(
			"cutting an unfinished write off the end of the log",
			zap.String("path", seg.name),
			zap.Int64("offset", s.off),
			zap.Int64("bytes", end-s.off),
			zap.String("reason", reason),
		)
		if err := w.keepBroken(s, seg, end); err != nil {
			return err
		}
		if err := seg.file.Truncate(s.off); err != nil {
			return err
		}
	}
	err = seg.file.Preallocate(capacity)
	switch {
	case errors.Is(err, vfs.ErrNoSpace):
		// Append will use the spare as soon as there is one. Until then SpaceOK
		// reports the error.
		w.opts.Logger.Warn("no space to preallocate the last log segment", zap.String("path", seg.name), zap.Error(err))
		capacity = s.off
	case err != nil:
		return err
	}
	w.tail.seg, w.tail.off, w.tail.capacity = seg, s.off, capacity
	w.left.Store(capacity - s.off)
	seg.end.Store(s.off)
	w.tail.unsynced = s.off // it is not known what the last process has synced
	return w.syncTailLocked(seg.file.Sync)
}

// keepBroken copies the segment, up to the given offset, to a .broken file for diagnosis. It skips the
// copy on a full disk, which is safe because the truncated data was never acknowledged. It
// also skips the copy if the data key is outdated, because the copy would have to be deleted.
func (w *WAL) keepBroken(s *scanner, seg *segment, end int64) error {
	if w.opts.Keys != nil && w.opts.Keys.Outdated(seg.key.Number()) {
		return nil
	}
	name := seg.name + brokenSuffix
	err := copyTo(w.opts.FS, name, s, end)
	if errors.Is(err, vfs.ErrNoSpace) {
		w.opts.Logger.Warn("no space to keep a copy of the broken log segment", zap.String("path", name), zap.Error(err))
		return w.opts.FS.RemoveAll(name)
	}
	return err
}

func copyTo(fs vfs.FS, name string, s *scanner, end int64) error {
	out, err := fs.Create(name)
	if err != nil {
		return err
	}
	err = copyBytes(out, s, end)
	if err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return err
	}
	return fs.SyncDir(path.Dir(name))
}

func copyBytes(out io.WriterAt, s *scanner, end int64) error {
	for off := int64(0); off < end; {
		b, err := s.bytes(off, int(min(scanWindowBytes, end-off)))
		if err != nil {
			return err
		}
		n, err := out.WriteAt(b, off)
		if err != nil {
			return err
		}
		off += int64(n)
	}
	return nil
}
