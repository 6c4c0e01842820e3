package revlog

import (
	"encoding/binary"
	"errors"
	"fmt"

	"keelson/internal/base"
	"keelson/internal/base/decode"
)

// SegmentInfo describes a segment in a manifest.
type SegmentInfo struct {
	ID      uint64
	Bytes   int64 // exact length, header included
	Records int64
	Sealed  bool
	First   base.Revision // First and Last are the revisions of the first and last record; zero when empty
	Last    base.Revision
	// Dead is only set in manifests.
	Dead Dead
}

// Manifest lists the segments of a log in revision order. All but the last are
// sealed. A checkpoint stores it.
type Manifest struct {
	Segments []SegmentInfo
	// NextID is higher than every segment ID used before the Capture.
	NextID uint64
	// Dir is the directory's name, empty for DefaultDirName. See DirName.
	Dir string
}

// The version is the first byte of an encoded manifest. Version 1, before the first
// release, had no dead records.
const (
	manifestVersion    = 2
	manifestVersionDir = 3 // like version 2, but preceded by the name of the directory
)

// AppendTo appends the encoding of m to dst. The encoding has no checksum, because the
// checkpoint's checksum covers it.
func (m Manifest) AppendTo(dst []byte) []byte {
	if m.Dir == "" {
		dst = append(dst, manifestVersion)
	} else {
		dst = append(dst, manifestVersionDir, byte(len(m.Dir)))
		dst = append(dst, m.Dir...)
	}
	dst = binary.AppendUvarint(dst, m.NextID)
	dst = binary.AppendUvarint(dst, uint64(len(m.Segments)))
	for _, s := range m.Segments {
		sealed := uint64(0)
		if s.Sealed {
			sealed = 1
		}
		for _, v := range [...]uint64{
			s.ID, uint64(s.Bytes), uint64(s.Records), sealed,
			uint64(s.First.Main), uint64(s.First.Sub), uint64(s.Last.Main), uint64(s.Last.Sub),
		} {
			dst = binary.AppendUvarint(dst, v)
		}
		dst = appendDead(dst, s.Dead, s.Records)
	}
	return dst
}

var errManifest = errors.New("revlog: malformed manifest")

// ParseManifest decodes and validates what AppendTo wrote.
func ParseManifest(b []byte) (Manifest, error) {
	var m Manifest
	if len(b) == 0 {
		return m, fmt.Errorf("%w: it is empty", errManifest)
	}
	if b[0] != manifestVersion && b[0] != manifestVersionDir {
		return m, fmt.Errorf(
			"revlog: manifest of version %d, this release knows only up to version %d",
			b[0],
			manifestVersionDir,
		)
	}
	c := decode.Cursor{B: b[1:]}
	if b[0] == manifestVersionDir {
		m.Dir = string(c.Bytes(int64(c.Byte())))
		if !IsDirName(m.Dir) || m.Dir == DefaultDirName {
			return Manifest{}, fmt.Errorf("%w: %q is no directory of a received log", errManifest, m.Dir)
		}
	}
	m.NextID = c.Uvarint()
	n := c.Uvarint()
	const minBytes = 9 // per segment, because each of its numbers takes at least one byte
	if c.Bad || n > uint64(len(c.B)/minBytes) {
		return m, fmt.Errorf("%w: %d segments do not fit", errManifest, n)
	}
	for range n {
		s := SegmentInfo{ID: c.Uvarint(), Bytes: int64(c.Uvarint()), Records: int64(c.Uvarint())}
		sealed := c.Uvarint()
		s.Sealed = sealed == 1
		s.First = base.Revision{Main: int64(c.Uvarint()), Sub: int64(c.Uvarint())}
		s.Last = base.Revision{Main: int64(c.Uvarint()), Sub: int64(c.Uvarint())}
		if c.Bad || sealed > 1 {
			return Manifest{}, fmt.Errorf("%w: segment %d", errManifest, len(m.Segments))
		}
		if err := s.check(); err != nil {
			return Manifest{}, err
		}
		var err error
		if s.Dead, err = readDead(&c, s.Records); err != nil {
			return Manifest{}, fmt.Errorf("%w: segment %016x: %w", errManifest, s.ID, err)
		}
		m.Segments = append(m.Segments, s)
	}
	if len(c.B) != 0 {
		return Manifest{}, fmt.Errorf("%w: %d bytes too many", errManifest, len(c.B))
	}
	return m, m.check()
}

// check rejects numbers that no segment can have.
func (s SegmentInfo) check() error {
	switch {
	case s.Bytes < headerBytes || s.Bytes > maxFileBytes,
		s.Records < 0 || s.Records > (s.Bytes-headerBytes)/minRecordBytes,
		s.Records == 0 && (s.Sealed || s.Bytes != headerBytes && s.Bytes != encryptedHeaderBytes):
		return fmt.Errorf("%w: segment %016x: %d records in %d bytes", errManifest, s.ID, s.Records, s.Bytes)
	case s.Dead.count < 0 || s.Dead.count > s.Records:
		return fmt.Errorf("%w: segment %016x: %d of %d records are dead", errManifest, s.ID, s.Dead.count, s.Records)
	}
	return nil
}

// check rejects manifests that no log could have captured.
func (m Manifest) check() error {
	if len(m.Segments) == 0 {
		return fmt.Errorf("%w: no segment", errManifest)
	}
	ids := make(map[uint64]bool, len(m.Segments))
	var last base.Revision
	for i, s := range m.Segments {
		switch {
		case s.ID >= m.NextID || ids[s.ID]:
			return fmt.Errorf("%w: segment ID %d is used twice or not below %d", errManifest, s.ID, m.NextID)
		case s.Sealed != (i < len(m.Segments)-1):
			return fmt.Errorf("%w: segment %016x: all but the last must be sealed", errManifest, s.ID)
		}
		if err := s.check(); err != nil {
			return err
		}
		ids[s.ID] = true
		if s.Records == 0 {
			continue
		}
		if !last.Less(s.First) || s.Last.Less(s.First) {
			return fmt.Errorf("%w: segment %016x: revisions %v to %v after %v", errManifest, s.ID, s.First, s.Last, last)
		}
		last = s.Last
	}
	return nil
}

// active returns the active segment.
func (m Manifest) active() SegmentInfo { return m.Segments[len(m.Segments)-1] }

// JustReceived reports whether a checkpoint with this manifest may come from a received snapshot that the raft log
// has not recorded yet. A received snapshot has its own directory, and the log is known to have recorded it once a
// second checkpoint refers to that directory. The argument is the previous checkpoint's manifest, or the zero value.
func (m *Manifest) JustReceived(previous Manifest) bool {
	return m.Dir != "" && m.Dir != previous.Dir
}
