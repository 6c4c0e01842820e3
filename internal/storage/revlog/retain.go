package revlog

import (
	"errors"
	"io/fs"
	"slices"

	"keelson/internal/base/vfs"
)

// A segment file is deleted when nothing references it:
//
//	current set --+
//	any View -----+-- file is open --+
//	last Capture -+                  +-- file stays
//	Retain: checkpoints on disk -----+

// Retain sets the checkpoints on disk whose files must stay. Every other segment file
// that neither the log nor a view uses is deleted, now or when the last View that reads
// it is released. Before the first call after Open no segment found on disk is deleted.
func (l *Log) Retain(ms ...Manifest) {
	keep := map[uint64]bool{}
	own := manifestDir(l.opts.Dir)
	for _, m := range ms {
		if m.Dir != own {
			continue // belongs to another log
		}
		for _, s := range m.Segments {
			keep[s.ID] = true
		}
	}
	l.mu.Lock()
	l.mu.retained = keep
	l.mu.Unlock()
	l.removeUnused()
	if l.failed() == nil {
		l.MakeSpares() // on a full disk, before something else uses the space
	}
}

// Keep adds a checkpoint to the set that was passed to Retain. It must be called before the next
// Capture, which would otherwise release the files of m. It does not access the disk.
func (l *Log) Keep(m Manifest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range m.Segments {
		l.mu.retained[s.ID] = true
	}
}

// HasObsoleteFiles reports whether files that the log no longer reads are still open, so that
// releasing old views would free disk space. It does not use the disk.
func (l *Log) HasObsoleteFiles() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.retired || l.mu.closed {
		return l.mu.retired && !l.mu.removed
	}
	open := 0
	for _, sf := range l.mu.onDisk {
		if sf != nil {
			open++
		}
	}
	return open > len(l.mu.set.sealed)+1 // with the active segment
}

// removeUnused closes the files that are in no set, and deletes those that no checkpoint
// names either. After Close it deletes nothing: the directory may be open again.
func (l *Log) removeUnused() {
	l.removing.Lock()
	defer l.removing.Unlock()
	l.mu.Lock()
	idle := l.mu.idle
	l.mu.idle = nil
	l.mu.Unlock()
	for _, sf := range idle {
		if err := sf.close(); err != nil {
			l.opts.Logger.Warn("closing a segment failed", zapFile(sf.name), zapError(err))
		}
	}
	for _, id := range l.unneeded(idle) {
		if err := l.removeSegment(id); err != nil {
			l.opts.Logger.Warn(
				"failed to delete a segment; will retry later",
				zapFile(segmentName(l.opts.Dir, id)),
				zapError(err),
			)
			continue
		}
		l.mu.Lock()
		delete(l.mu.onDisk, id)
		l.mu.Unlock()
	}
}

// unneeded returns the IDs of the files to delete. The argument lists the files that were just closed.
func (l *Log) unneeded(closed []*segFile) []uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, sf := range closed {
		l.mu.onDisk[sf.id] = nil
	}
	if l.mu.closed {
		return nil
	}
	var gone []uint64
	for id, sf := range l.mu.onDisk {
		if sf == nil && !l.mu.retained[id] {
			gone = append(gone, id)
		}
	}
	slices.Sort(gone)
	return gone
}

// removeSegment deletes the files of a segment; a missing file is not an error. The sidecar
// may still be open for a MetaWalk.
func (l *Log) removeSegment(id uint64) error {
	return errors.Join(
		l.removeFile(sidecarName(l.opts.Dir, id)),
		ignoreMissing(vfs.RemoveLarge(l.opts.FS, segmentName(l.opts.Dir, id))))
}

func (l *Log) removeFile(name string) error { return ignoreMissing(l.opts.FS.Remove(name)) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// acquireSet returns the current set and takes a reference.
func (l *Log) acquireSet() *segmentSet {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.set.refs++
	return l.mu.set
}

// releaseSet drops a reference taken by acquireSet or a View.
func (l *Log) releaseSet(s *segmentSet) {
	l.mu.Lock()
	before := len(l.mu.idle)
	l.dropSetLocked(s)
	work, closed := len(l.mu.idle) > before || l.mu.retired, l.mu.closed
	l.mu.Unlock()
	switch {
	case work && closed: // the housekeeper has ended
		l.removeUnused()
	case work:
		l.wake()
	}
}
