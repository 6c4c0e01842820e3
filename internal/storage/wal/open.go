package wal

import (
	"errors"
	"fmt"
	"strings"

	"go.uber.org/zap"
)

// Open opens the log in opts.Dir for a state that ends at the given position, and returns the
// entries after that position. It starts reading at the segment that contains the position; older
// segments count as released.
//
//	list -> lock -> replay -> repair the tail -> join with the position
//
// If the last segment does not use the current data key, the log continues in a new segment.
//
// If the log does not contain the position, the state is newer than the log, because it came from a leader
// as a snapshot. The state then replaces the log, and Open writes a snapshot record. If the Position's
// fields rule that out, the error is a *ForeignError.
func Open(opts Options, from Position) (*WAL, Replay, error) {
	w := &WAL{opts: opts.withDefaults()}
	h := &history{from: from, keys: w.opts.Keys, collect: true}
	if err := w.load(h); err != nil {
		err = errors.Join(err, releaseAll(w.index.segs))
		return nil, Replay{}, fmt.Errorf("wal: open %s: %w", w.opts.Dir, err)
	}
	w.spare = newSpare(w.opts, w.tail.capacity)
	err := w.join(h)
	if err == nil {
		err = w.renewLocked()
	}
	if err != nil {
		err = errors.Join(err, w.Close())
		return nil, Replay{}, fmt.Errorf("wal: open %s: %w", w.opts.Dir, err)
	}
	return w, h.replay(), nil
}

// load locks and reads the segments and prepares the last one for writing.
func (w *WAL) load(h *history) error {
	infos, err := Segments(w.opts.FS, w.opts.Dir)
	if err != nil {
		return err
	}
	start, err := covering(w.opts.Dir, infos, h.from.Index)
	if err != nil {
		return err
	}
	for _, info := range infos[:start] {
		w.release.files = append(w.release.files, info.Name)
	}
	for _, info := range infos[start:] {
		if err := w.openSegment(info); err != nil {
			return err
		}
	}
	s := &scanner{}
	h.begin(s, infos[start])
	var torn *badFrame
	for i, seg := range w.index.segs {
		if err := s.open(seg.file); err != nil {
			return err
		}
		if torn, err = h.read(s, seg, i == len(w.index.segs)-1, nil); err != nil {
			return err
		}
	}
	if err := h.checkOrigin(); err != nil {
		return &ForeignError{Dir: w.opts.Dir, Reason: err.Error()}
	}
	w.metadata = h.metadata
	w.tail.sum, w.tail.state = s.sum, h.state
	// Nothing was changed until here.
	if err := w.removeSpares(); err != nil {
		return err
	}
	// The last process may have been killed right after it had renamed a segment.
	if err := w.barrier(func() error { return w.opts.FS.SyncDir(w.opts.Dir) }); err != nil {
		return err
	}
	return w.repairTail(s, w.index.segs[len(w.index.segs)-1], torn)
}

// openSegment opens and locks one segment.
func (w *WAL) openSegment(info SegmentInfo) error {
	name := w.opts.path(info.Name)
	file, err := w.opts.FS.OpenReadWrite(name)
	if err != nil {
		return err
	}
	if err := lockFile(file); err != nil {
		return errors.Join(err, file.Close())
	}
	w.index.segs = append(w.index.segs, newSegment(info.Seq, info.First, name, file))
	return nil
}

// removeSpares deletes the spares of an earlier run. The segments are locked, so
// no other member uses them.
func (w *WAL) removeSpares() error {
	names, err := w.opts.FS.List(w.opts.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasSuffix(name, spareSuffix) {
			if err := w.opts.FS.Remove(w.opts.path(name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// join makes the log end at h.from if it ended earlier. No other goroutine has access to w
// yet, so no lock is needed.
func (w *WAL) join(h *history) error {
	before := h.table.last()
	replaced, err := h.finish()
	if err != nil {
		return corrupt(w.opts.Dir, 0, "%v", err)
	}
	w.index.table = h.table
	if !replaced {
		return nil
	}
	w.opts.Logger.Warn("the state is newer than the log and replaces it",
		zap.Uint64("state-index", uint64(h.from.Index)), zap.Uint64("state-term", uint64(h.from.Term)),
		zap.Uint64("last-log-index", uint64(before)))
	data, err := Snapshot{Index: h.from.Index, Term: h.from.Term, ConfState: h.from.ConfState}.append(nil)
	if err != nil {
		return err
	}
	return w.saveSnapshotLocked(h.from.Index, h.from.Term, data)
}
