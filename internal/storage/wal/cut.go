package wal

import (
	"errors"
	"fmt"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// errNoSpare means that the log could not switch segments, because there is no next segment.
var errNoSpare = errors.New("wal: there is no next segment")

// ensureSpaceLocked makes sure that the given number of bytes can be written to preallocated space,
// so that writing them cannot fail on a full disk. One of the following happens:
//
//  1. the bytes fit into the current segment, or
//  2. the log continues in the spare, or
//  3. the current segment grows: the batch is larger than a segment, or there
//     is no spare (the disk is full, or there are no more file descriptors).
//
// vfs.ErrNoSpace means that none of these worked and nothing changed.
func (w *WAL) ensureSpaceLocked(bytes int64) error {
	t := &w.tail
	if t.off+bytes <= t.capacity && !w.leaving.Load() {
		return nil
	}
	if t.off > w.headBound() { // a segment without entries is never cut
		if err := w.cutLocked(); err != nil && !errors.Is(err, errNoSpare) {
			return err
		}
		if t.off+bytes <= t.capacity {
			return nil
		}
	}
	err := t.seg.file.Preallocate(t.off + bytes)
	switch {
	case err == nil:
		t.capacity = t.off + bytes
		w.left.Store(bytes)
		return nil
	case errors.Is(err, vfs.ErrNoSpace):
		return fmt.Errorf("wal: no space for %d bytes at the end of %s: %w", bytes, t.seg.name, err)
	}
	return w.fail("preallocate "+t.seg.name, err)
}

// headBound is an upper bound of the size of a segment's head.
func (w *WAL) headBound() int64 {
	bytes := 3*recordOverhead + int64(len(w.metadata)) + 3*11
	if w.tail.seg.key != nil {
		bytes += recordOverhead + encryption.InfoBytes
	}
	return bytes
}

// cutLocked closes the current segment for writing and continues in the spare:
//
//	old:  truncate to the last record, sync         it cannot have a torn tail any more
//	next: head at offset 0 of N.tmp, sync
//	      rename to its final name, sync directory
//
// A crash in between leaves the old segment as the last one, complete.
// errNoSpare means that nothing changed.
func (w *WAL) cutLocked() error {
	t := &w.tail
	key, info, err := w.opts.Keys.NewFile(w.metadata)
	if err != nil {
		return err
	}
	file, tmp, size, err := w.spare.take()
	if err != nil {
		return fmt.Errorf("%w: %w", errNoSpare, err)
	}
	w.index.RLock()
	first := w.index.table.last() + 1
	w.index.RUnlock()
	next := newSegment(t.seg.seq+1, first, w.opts.path(segmentName(t.seg.seq+1, first)), file)
	next.key = key

	off, err := w.moveLocked(next, tmp, info)
	if err != nil {
		return errors.Join(w.fail("cut to "+next.name, err), file.Close())
	}
	next.end.Store(off)
	w.index.Lock()
	w.index.segs = append(w.index.segs, next)
	w.index.Unlock()
	t.seg, t.off, t.capacity = next, off, max(size, off)
	w.leaving.Store(false)
	w.left.Store(t.capacity - t.off)
	return nil
}

// Leave makes the next batch start a new segment, if a spare is available. After the next checkpoint,
// the current segment is then no longer needed for a restart.
func (w *WAL) Leave() { w.leaving.Store(true) }

// moveLocked does the disk work of cutLocked and returns the end of the head.
func (w *WAL) moveLocked(next *segment, tmp string, info []byte) (off int64, err error) {
	t := &w.tail
	if err := t.seg.file.Truncate(t.off); err != nil {
		return 0, err
	}
	if err := w.syncTailLocked(t.seg.file.Sync); err != nil {
		return 0, err
	}
	w.encodeHeadLocked(info)
	if !t.state.isZero() {
		w.encodeLocked(KindState, t.state.append(t.head[:0]), nil)
	}
	if _, err := next.file.WriteAt(t.buf, 0); err != nil {
		return 0, err
	}
	if err := w.barrier(next.file.Sync); err != nil {
		return 0, err
	}
	if err := w.opts.FS.Rename(tmp, next.name); err != nil {
		return 0, err
	}
	return int64(len(t.buf)), w.barrier(func() error { return w.opts.FS.SyncDir(w.opts.Dir) })
}

// encodeHeadLocked begins a batch with the first records of a segment. info is nil for plaintext.
func (w *WAL) encodeHeadLocked(info []byte) {
	w.tail.buf = appendRecord(w.tail.buf[:0], KindCRC, w.tail.sum, nil, nil)
	w.encodeLocked(KindMetadata, w.metadata, nil)
	if info != nil {
		w.encodeLocked(KindKey, info, nil)
	}
}

// barrier calls the given sync function, unless Options.NoSync is set.
func (w *WAL) barrier(sync func() error) error {
	if w.opts.NoSync {
		return nil
	}
	return sync()
}
