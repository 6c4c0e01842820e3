package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// readWindowBytes is the size of one read in ReadEntries. A batch for a follower
// (1 MiB) takes a few reads and little memory.
const readWindowBytes = 256 << 10

// segmentRead is the part of a read that lies in one segment.
type segmentRead struct {
	seg       *segment
	locations []location
}

// ReadEntries returns the entries in the range [lo, hi). It returns as many entries as fit
// in maxBytes, measured by their size on disk, but at least one entry if there is
// any. Each entry is checked against its checksum and owns its bytes. Any
// goroutine may call it; it holds no lock while it reads the disk.
//
// The error is ErrCompacted if lo was released, ErrUnavailable if hi-1 is not in
// the log.
func (w *WAL) ReadEntries(lo, hi base.Index, maxBytes uint64) ([]*raftpb.Entry, error) {
	reads, err := w.locate(lo, hi, maxBytes)
	if err != nil {
		return nil, err
	}
	r := entryReader{maxBytes: maxBytes}
	var errs []error
	for _, part := range reads {
		if len(errs) == 0 && !r.full {
			errs = appendError(errs, r.read(part))
		}
		errs = appendError(errs, part.seg.release())
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return r.entries, nil
}

func appendError(errs []error, err error) []error {
	if err != nil {
		errs = append(errs, err)
	}
	return errs
}

// locate finds the entries and takes a reference on each of their segments. It stops once
// the entries are certain to exceed maxBytes, so that a long range costs no more than
// the part that is read.
func (w *WAL) locate(lo, hi base.Index, maxBytes uint64) ([]segmentRead, error) {
	w.index.RLock()
	defer w.index.RUnlock()
	t := &w.index.table
	switch {
	case lo < t.first():
		return nil, fmt.Errorf("%w: index %d, first %d", ErrCompacted, lo, t.first())
	case hi > t.last()+1:
		return nil, fmt.Errorf("%w: index %d, last %d", ErrUnavailable, hi-1, t.last())
	case lo >= hi:
		return nil, nil
	case w.index.segs == nil:
		return nil, ErrClosed
	}
	var found []segmentRead
	var sure uint64 // lower bound of the bytes of the entries found so far
	for k := t.find(lo); k < len(t.runs) && t.runs[k].first < hi && sure <= maxBytes; k++ {
		r := &t.runs[k]
		from := int(max(lo, r.first) - r.first)
		to := int(min(hi, r.end()) - r.first)
		n := from + 1
		for n < to && sure <= maxBytes {
			sure += atLeast(r.locations[n-1], r.locations[n])
			n++
		}
		r.seg.acquire()
		found = append(found, segmentRead{r.seg, slices.Clone(r.locations[from:n])})
	}
	return found, nil
}

// atLeast returns a lower bound on the encoded size of the entry at p, given that the next entry is at q.
// Between the two are framing bytes and usually at most one hard state or snapshot record. If there are
// more such records, ReadEntries just returns fewer entries per call.
func atLeast(p, q location) uint64 {
	const between = 2*recordOverhead + 3*11
	return uint64(max(0, q.offset()-p.offset()-between))
}

// entryReader collects entries until they reach maxBytes.
type entryReader struct {
	maxBytes uint64
	bytes    uint64
	full     bool
	entries  []*raftpb.Entry

	window    []byte
	windowOff int64
}

func (r *entryReader) read(part segmentRead) error {
	r.window = r.window[:0]
	for _, p := range part.locations {
		rec, err := r.record(part.seg, p)
		if err != nil {
			return err
		}
		r.bytes += uint64(len(rec.data))
		if r.bytes > r.maxBytes && len(r.entries) > 0 {
			r.full = true
			return nil
		}
		e, err := parseEntryRecord(rec, part.seg.key != nil)
		var m *raftpb.Entry
		if err == nil {
			m, err = rec.message(e, part.seg.key)
		}
		if err != nil {
			return recordError(part.seg.name, p.offset(), err)
		}
		r.entries = append(r.entries, m)
	}
	return nil
}

// record returns the entry record at p, after verifying its checksum.
func (r *entryReader) record(seg *segment, p location) (rec record, err error) {
	head, err := r.at(seg, p.offset(), frameHeadBytes)
	if err != nil {
		return rec, err
	}
	n, _, ok := parseLengthWord(binary.LittleEndian.Uint64(head))
	if !ok || n > maxRecordBytes {
		return rec, corrupt(seg.name, p.offset(), "impossible record length")
	}
	body, err := r.at(seg, p.offset()+frameHeadBytes, int(n))
	if err != nil {
		return rec, err
	}
	rec, reason := parseRecord(body)
	switch {
	case reason != "":
	case rec.kind != KindEntry && rec.kind != KindEncryptedEntry:
		reason = fmt.Sprintf("a %v record where an entry was written", rec.kind)
	case uint32(p.prev.add(rec.data)) != rec.crc:
		reason = "checksum mismatch"
	default:
		return rec, nil
	}
	return rec, corrupt(seg.name, p.offset(), "%s", reason)
}

// maxRecordBytes bounds the length that is read from disk before memory is
// allocated for it. Requests are far smaller.
const maxRecordBytes = 1 << 30

// at returns n bytes of the segment at off, valid until the next call.
func (r *entryReader) at(seg *segment, off int64, n int) ([]byte, error) {
	i := off - r.windowOff
	if i >= 0 && i+int64(n) <= int64(len(r.window)) {
		return r.window[i : i+int64(n)], nil
	}
	want := max(n, readWindowBytes)
	if cap(r.window) < want {
		r.window = make([]byte, want)
	}
	got, err := seg.file.ReadAt(r.window[:want], off)
	r.window, r.windowOff = r.window[:got], off
	if got < n {
		if err == nil || errors.Is(err, io.EOF) {
			return nil, corrupt(seg.name, off, "the file ends inside a record")
		}
		return nil, fmt.Errorf("wal: read %s: %w", seg.name, err)
	}
	return r.window[:n], nil
}
