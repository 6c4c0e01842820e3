package wal

import (
	"errors"
	"sync/atomic"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// segment is an open, locked segment file. The log owns one reference until the
// segment is released. Each read takes its own reference, so that releasing never closes a
// file that is being read.
type segment struct {
	seq   uint64
	first base.Index // from the file name
	name  string     // whole path
	file  vfs.File
	key   *encryption.FileKey // nil for plaintext; set when the head is read or written
	refs  atomic.Int32
	end   atomic.Int64 // end of the last record; 0 if nothing was written since the log was opened
}

func newSegment(seq uint64, first base.Index, name string, file vfs.File) *segment {
	s := &segment{seq: seq, first: first, name: name, file: file}
	s.refs.Store(1)
	return s
}

// acquire takes a reference. The caller holds the lock under which the log drops
// its own reference, so the count cannot be zero.
func (s *segment) acquire() { s.refs.Add(1) }

// release drops a reference. Dropping the last reference closes the file, which unlocks it.
func (s *segment) release() error {
	if s.refs.Add(-1) > 0 {
		return nil
	}
	return s.file.Close()
}

func releaseAll(segs []*segment) error {
	var errs []error
	for _, s := range segs {
		errs = append(errs, s.release())
	}
	return errors.Join(errs...)
}
