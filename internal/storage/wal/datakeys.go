package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// KeyUse describes how much data is stored under one data key.
type KeyUse struct {
	Files int
	Bytes int64 // length of the files, preallocated zeros included
}

// KeyUses returns the use of each data key by the segments in dir and by the copies of broken segments. Key
// 0 stands for plaintext. KeyUses needs no key and locks nothing, so the log may be open.
func KeyUses(fsys vfs.FS, dir string) (map[uint32]KeyUse, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, fmt.Errorf("wal: list segments: %w", err)
	}
	uses := map[uint32]KeyUse{}
	for _, name := range names {
		if _, _, ok := parseSegmentName(strings.TrimSuffix(name, brokenSuffix)); !ok {
			continue
		}
		number, bytes, err := keyUse(fsys, path.Join(dir, name))
		switch {
		case errors.Is(err, fs.ErrNotExist): // released meanwhile
			continue
		case err != nil:
			return nil, err
		}
		u := uses[number]
		uses[number] = KeyUse{u.Files + 1, u.Bytes + bytes}
	}
	return uses, nil
}

// maxHeadBytes is an upper bound on the size of a segment's first three records.
const maxHeadBytes = 4096

// keyUse returns a segment file's data key number and the file's length. The number is 0 for plaintext. It is
// also 0 if the head is damaged, because plaintext may follow the head.
func keyUse(fsys vfs.FS, name string) (number uint32, bytes int64, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	s := &scanner{}
	if err := s.open(f); err != nil {
		return 0, 0, err
	}
	bytes, s.size = s.size, min(s.size, maxHeadBytes)
	var metadata []byte
	for range 3 {
		r, ok, err := s.next()
		switch {
		case errors.As(err, new(*badFrame)):
			return 0, bytes, nil
		case err != nil || !ok:
			return 0, bytes, err
		case r.kind == KindMetadata:
			metadata = slices.Clone(r.data)
		case r.kind == KindKey:
			number, _ = encryption.DataKeyNumber(metadata, r.data)
			return number, bytes, nil
		}
	}
	return 0, bytes, nil
}

// Outdated returns the first index after the last outdated segment (see Keys.Outdated), or 0 if no
// segment before the current one is outdated. Once a checkpoint covers all entries before that index,
// ReleaseTo can delete the outdated files. An idle member needs this, because the entries that are
// normally retained for slow followers would otherwise pin these files forever.
func (w *WAL) Outdated() base.Index {
	w.index.RLock()
	defer w.index.RUnlock()
	segs := w.index.segs
	for i := len(segs) - 2; i >= 0; i-- {
		if w.opts.Keys.Outdated(segs[i].key.Number()) {
			return segs[i+1].first
		}
	}
	return 0
}

// outdated reports whether a file must be deleted because of its data key.
func (w *WAL) outdated(name string) bool {
	number, _, err := keyUse(w.opts.FS, w.opts.path(name))
	return err == nil && w.opts.Keys.Outdated(number)
}

// upToDate returns how many of the released files may stay.
func (w *WAL) upToDate() (n int) {
	files := w.release.files
	for n < len(files) && !w.outdated(files[len(files)-1-n]) {
		n++
	}
	return n
}

// removeBroken deletes outdated copies of broken segments.
func (w *WAL) removeBroken() error {
	names, err := w.opts.FS.List(w.opts.Dir)
	if err != nil {
		return fmt.Errorf("wal: list copies of broken segments: %w", err)
	}
	for _, name := range names {
		if !strings.HasSuffix(name, brokenSuffix) || !w.outdated(name) {
			continue
		}
		if err := w.opts.FS.Remove(w.opts.path(name)); err != nil {
			return fmt.Errorf("wal: delete copy of a broken segment: %w", err)
		}
	}
	return nil
}
