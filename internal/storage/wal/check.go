package wal

import (
	"bytes"
	"errors"
	"io"
	"path"
)

// Check reads the segment with this base name and checks every byte that was written. It needs no
// key. Damage is a *CorruptError. If the file is gone, the error is fs.ErrNotExist. limiter is
// called after each read with the number of bytes, and may block.
func (w *WAL) Check(name string, limiter func(bytes int)) (err error) {
	seq, _, _ := parseSegmentName(name)
	end := int64(0) // end of the last record; 0 means that the last record ends at the end of the file
	w.index.RLock()
	for _, seg := range w.index.segs {
		if path.Base(seg.name) == name {
			end = seg.end.Load()
		}
	}
	made := len(w.index.segs) > 0 && seq > w.index.segs[len(w.index.segs)-1].seq
	w.index.RUnlock()
	if made { // the segment is not in use yet
		return nil
	}
	file, err := w.opts.FS.Open(w.opts.path(name))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	s := &scanner{}
	if err := s.open(file); err != nil {
		return err
	}
	if end > 0 {
		if s.size < end {
			return corrupt(file.Name(), s.size, "the file ends before byte %d", end)
		}
		s.size = end
	}
	return s.checkAll(limiter)
}

// checkAll reads all frames of the segment. The segment must end where the last frame ends.
func (s *scanner) checkAll(limiter func(bytes int)) error {
	read := int64(-1)
	var types typeCheck
	for {
		f, ok, err := s.next()
		if s.windowOff != read {
			read = s.windowOff
			limiter(len(s.window))
		}
		var bad *badFrame
		switch {
		case errors.As(err, &bad):
			return corrupt(s.file.Name(), s.off, "%s", bad.reason)
		case errors.Is(err, io.ErrUnexpectedEOF):
			return corrupt(s.file.Name(), s.off, "the file ends inside a record")
		case err != nil:
			return err
		case ok:
			if err := types.check(f); err != nil {
				return corrupt(s.file.Name(), f.off, "%v", err)
			}
			continue
		case s.off < s.size:
			return corrupt(s.file.Name(), s.off, "zeros where a record should be")
		}
		return nil
	}
}

// typeCheck verifies that the records of one segment match their types, because the checksum does
// not cover the type. It rejects only what Open would reject.
type typeCheck struct {
	records   int
	metadata  []byte
	encrypted bool
}

func (c *typeCheck) check(f frame) (err error) {
	c.records++
	if c.records == 2 {
		c.metadata = bytes.Clone(f.data)
	}
	if err := checkPlace(f.kind, c.records); err != nil {
		return err
	}
	switch f.kind {
	case KindMetadata:
		if !bytes.Equal(f.data, c.metadata) {
			err = errMetadata
		}
	case KindKey:
		c.encrypted = true
	case KindEntry, KindEncryptedEntry:
		_, err = parseEntryRecord(f.record, c.encrypted)
	case KindState:
		_, err = parseHardState(f.data)
	case KindSnapshot:
		_, err = parseSnapshot(f.data)
	}
	return err
}

// InUse returns the base names of the segments that the log has not released.
func (w *WAL) InUse() []string {
	w.index.RLock()
	defer w.index.RUnlock()
	names := make([]string, len(w.index.segs))
	for i, seg := range w.index.segs {
		names[i] = path.Base(seg.name)
	}
	return names
}
