package revlog

import (
	"bytes"
	"errors"
	"fmt"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Sums summarizes what Verify read.
type Sums struct {
	Segments int // number of segments that contain records
	Records  int64
	// Open explains why the active segment's records end before its file does, or is empty. The cause
	// is either an unfinished write or corruption; only a manifest can tell which.
	Open string
}

// Verify checks the checksums of all segments in dir. It needs neither a manifest nor a key, because
// the manifest is in a checkpoint that may itself be encrypted. No Log may have the directory open.
// Corruption in a sealed segment is reported as a *CorruptError.
func Verify(fsys vfs.FS, dir string) (s Sums, err error) {
	names, err := fsys.List(dir)
	if err != nil {
		return s, fmt.Errorf("revlog: %w", err)
	}
	sealed := map[uint64]bool{}
	for _, name := range names { // sorted: N.idx comes before N.seg
		id, suffix, ok := parseName(name)
		if ok && suffix == sidecarSuffix {
			sealed[id] = true
		}
		if !ok || suffix != segmentSuffix {
			continue
		}
		records, err := verifySegment(fsys, dir, id)
		var damage *CorruptError
		switch {
		case errors.As(err, &damage) && !sealed[id]:
			s.Open = damage.Error()
		case err != nil:
			return s, err
		}
		if records > 0 {
			s.Segments++
			s.Records += records
		}
	}
	return s, nil
}

// verifySegment returns the number of records before the first run of zeros, which must extend to the end
// of the file.
func verifySegment(fsys vfs.FS, dir string, id uint64) (records int64, err error) {
	f, err := fsys.Open(segmentName(dir, id))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	_, err = readHeader(f, id, nil)
	if err != nil && !encryption.IsKeyError(err) {
		return 0, err
	}
	w := walker{f: f, encrypted: err != nil, id: id, bytes: size, yield: func(int64, []byte, *Record) error { return nil }}
	off, err := w.header()
	for err == nil && off < size {
		var next int64
		if next, err = w.zeros(off); next > off {
			if next < size {
				err = w.corrupt(off, "zeros where a record should be")
			}
			break
		}
		if err == nil {
			next, err = w.record(off)
		}
		if err == nil {
			records++
			off += next
		}
	}
	return records, err
}

// zeros returns the end of the run of zeros that starts at offset off, or off itself if a record may begin there.
func (w *walker) zeros(off int64) (end int64, err error) {
	for end = off; end < w.bytes; {
		b, err := w.at(end, min(recordPrefixBytes, w.bytes-end))
		if err != nil {
			return off, err
		}
		if len(bytes.TrimLeft(b, "\x00")) > 0 {
			return end, nil
		}
		end += int64(len(b))
	}
	return end, nil
}
