package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"keelson/internal/base/vfs"
)

// Create creates a log in opts.Dir. The directory is created if it is missing,
// and must hold no log. Other files in it are ignored: the root of a disk has
// lost+found. Each segment repeats the metadata, which identifies the member.
//
// The first segment is renamed to its final name once it is complete and
// durable, so a crash leaves either no log or a complete log. The directory itself is
// never renamed: it may be a mount point.
func Create(opts Options, metadata []byte) (*WAL, error) {
	opts = opts.withDefaults()
	w, err := create(opts, metadata)
	if err != nil {
		return nil, fmt.Errorf("wal: create %s: %w", opts.Dir, err)
	}
	w.spare = newSpare(opts, w.tail.capacity)
	return w, nil
}

func create(opts Options, metadata []byte) (*WAL, error) {
	if err := opts.FS.MkdirAll(opts.Dir); err != nil {
		return nil, err
	}
	if Exist(opts.FS, opts.Dir) {
		return nil, fmt.Errorf("the directory holds a log: %w", fs.ErrExist)
	}
	w := &WAL{opts: opts, metadata: slices.Clone(metadata)}
	key, info, err := opts.Keys.NewFile(w.metadata)
	if err != nil {
		return nil, err
	}
	if err := w.writeFirst(info); err != nil {
		return nil, err
	}
	if err := w.openSegment(SegmentInfo{Name: segmentName(0, 0)}); err != nil {
		return nil, err
	}
	w.tail.seg, w.tail.capacity = w.index.segs[0], opts.FirstBytes
	w.tail.seg.key = key
	w.left.Store(w.tail.capacity - w.tail.off)
	w.tail.seg.end.Store(w.tail.off)
	w.index.table.reset(0, 0)
	return w, nil
}

// makeSegmentFile creates an empty, locked, preallocated file.
func makeSegmentFile(fs vfs.FS, name string, bytes int64) (vfs.File, error) {
	file, err := fs.Create(name)
	if err != nil {
		return nil, err
	}
	if err := file.Preallocate(bytes); err != nil {
		return nil, errors.Join(err, file.Close(), fs.Remove(name))
	}
	if err := file.TryLock(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// writeFirst creates the first segment, with a head and no entries. The info argument describes the segment's key.
func (w *WAL) writeFirst(info []byte) error {
	t := &w.tail
	w.encodeHeadLocked(info)
	origin, err := Snapshot{}.append(nil)
	if err != nil {
		return err
	}
	w.encodeLocked(KindSnapshot, origin, nil)
	t.off = int64(len(t.buf))

	file, err := makeSegmentFile(w.opts.FS, w.opts.path(firstTmp), w.opts.FirstBytes)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(t.buf, 0)
	if err := vfs.Replace(w.opts.FS, file, w.opts.path(segmentName(0, 0)), err); err != nil {
		return err
	}
	err = w.opts.FS.SyncDir(path.Dir(path.Clean(w.opts.Dir)))
	if errors.Is(err, fs.ErrPermission) { // the parent of --wal-dir may belong to another user
		return nil
	}
	return err
}
