package revlog

import (
	"errors"
	"fmt"

	"keelson/internal/base/vfs"
)

// Capture returns the manifest of everything appended and marked dead so far, for a
// checkpoint. The files that the manifest names are kept at least until the next Capture, so only one
// checkpoint can be in progress at a time. The steps are Capture, SyncTo, writing the checkpoint, and
// Retain. Only the applier may call Capture, and only between batches.
func (l *Log) Capture() Manifest {
	if l.opts.Keys != nil && l.failed() == nil {
		if err := l.leaveOutdated(); err != nil { // there may be no Append that would do it
			_ = l.fail(err) // SyncTo returns it
		}
	}
	v := l.Publish()
	l.mu.Lock()
	old := l.mu.captured
	l.mu.captured = v
	m := v.manifest(l.mu.nextID, l.deadLocked(v))
	l.mu.Unlock()
	if old != nil {
		old.Release()
	}
	return m
}

// SyncTo makes everything that m names durable: records, segments, sidecars and file names.
// m must be the manifest of the last Capture. Sidecars are left out on a full disk.
func (l *Log) SyncTo(m Manifest) error {
	if err := l.failed(); err != nil {
		return err
	}
	if err := m.check(); err != nil {
		return err
	}
	l.mu.Lock()
	v := l.mu.captured
	if v == nil || !v.TryRef() {
		l.mu.Unlock()
		return errors.New("revlog: SyncTo without Capture")
	}
	l.mu.Unlock()
	defer v.Release() // may delete files, so it must run after the unlock

	l.durable.take()
	defer l.durable.give()
	err := l.syncSegments(v, m)
	if err == nil {
		err = l.syncDir()
	}
	return l.storageError(err)
}

// Writeback writes the tail, then waits until it has reached the device and any sealed segments
// are finished. Call it after every WritebackBytes when filling a log quickly, so that SyncTo has
// little left to write and raft log syncs on the same disk are not delayed. Writeback does not make
// anything durable. Frequent small syncs would, but each would flush the disk's entire cache,
// including other writers' data. Only the applier may call Writeback.
func (l *Log) Writeback() error {
	if err := l.failed(); err != nil {
		return err
	}
	if err := l.flush(); err != nil {
		return l.fail(err)
	}
	l.durable.take()
	defer l.durable.give()
	if l.opts.NoSync {
		return nil
	}
	sf, end := l.app.file, l.app.end()
	return l.storageError(vfs.AwaitWriteback(sf.f, sf.synced, end-sf.synced))
}

// syncSegments makes the files of m durable up to their lengths. v has these files open. The
// caller must hold l.durable.
func (l *Log) syncSegments(v *View, m Manifest) error {
	sealed := make(map[uint64]*segment, len(v.set.sealed))
	for _, g := range v.set.sealed {
		sealed[g.info.ID] = g
	}
	for _, info := range m.Segments {
		g := sealed[info.ID]
		src := &v.active
		switch {
		case g != nil:
			src = &g.source
		case info.ID != v.info.ID || info.Sealed:
			return fmt.Errorf("revlog: segment %016x is not of the last Capture", info.ID)
		}
		if info.Bytes > src.end {
			return fmt.Errorf("revlog: segment %016x has no %d bytes", info.ID, info.Bytes)
		}
		if info.Sealed {
			// A checkpoint is what frees space on a full disk, so it must not need any for a
			// sidecar. Open rebuilds a missing sidecar.
			if err := l.finish(g); err != nil && !(errors.Is(err, vfs.ErrNoSpace) && g.file.synced == info.Bytes) {
				return err
			}
			continue
		}
		if err := l.flushTo(src, info.Bytes); err != nil {
			return err
		}
		if err := l.syncUpTo(src.file, info.Bytes); err != nil {
			return err
		}
	}
	return nil
}

// syncUpTo syncs a segment unless its first n bytes are already durable. Those bytes must have been
// written. The caller must hold l.durable.
func (l *Log) syncUpTo(sf *segFile, n int64) error {
	if sf.synced >= n {
		return nil
	}
	sf.write.take()
	written := sf.write.written
	sf.write.give()
	if err := l.syncFile(sf.f); err != nil {
		return vfs.SyncError(err)
	}
	sf.synced = written
	return nil
}

// finish truncates a sealed segment to its length, syncs it and writes its sidecar. It
// builds the sidecar from the file, not from memory: this detects a disk that lost writes.
// The caller must hold l.durable.
func (l *Log) finish(g *segment) error {
	sf := g.file
	if sf.finished {
		return nil
	}
	if err := sf.f.Truncate(g.info.Bytes); err != nil {
		return err
	}
	if err := l.syncFile(sf.f); err != nil {
		return vfs.SyncError(err)
	}
	sf.synced = g.info.Bytes
	if sf.mapping.Load() == nil {
		l.mapFile(sf, g.info.Bytes)
	}
	side := newSidecarBuilder(g.info.ID, sf.key)
	in, r := recordReader{src: &g.source, limiter: func(int) {}}, Record{}
	for i := range g.tab.pos {
		if _, err := in.whole(i, &r); err != nil {
			return err
		}
		from, to := g.extent(i)
		side.add(&r.Meta, to-from-overhead(sf.key))
	}
	if err := l.writeSidecar(g.info.ID, side.finish()); err != nil {
		return err
	}
	sf.finished = true
	return nil
}

// finishSealed finishes the sealed segments of the current set. If the disk is full, SyncTo
// tries again.
func (l *Log) finishSealed() {
	if l.failed() != nil {
		return
	}
	set := l.acquireSet()
	defer l.releaseSet(set)
	l.durable.take()
	defer l.durable.give()
	for _, g := range set.sealed {
		if err := l.finish(g); err != nil {
			if err = l.storageError(err); errors.Is(err, vfs.ErrNoSpace) {
				l.opts.Logger.Warn("no space to finish a sealed segment", zapFile(g.file.name), zapError(err))
			}
			return
		}
	}
}

// storageError fails the log, unless err reports a full disk. In that case only a preallocation
// failed, and no data was lost.
func (l *Log) storageError(err error) error {
	if err == nil || errors.Is(err, vfs.ErrNoSpace) {
		return err
	}
	return l.fail(err)
}

func (l *Log) syncFile(f vfs.File) error {
	if l.opts.NoSync {
		return nil
	}
	return f.SyncData()
}

// syncDir makes new file names durable. It clears the flag first, so that a file created
// during the sync causes another sync.
func (l *Log) syncDir() error {
	if !l.dirDirty.Swap(false) || l.opts.NoSync {
		return nil
	}
	return vfs.SyncError(l.opts.FS.SyncDir(l.opts.Dir))
}
