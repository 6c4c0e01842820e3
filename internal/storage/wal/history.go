package wal

import (
	"bytes"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/storage/encryption"
)

// history rebuilds the log from its records, in the order they were written:
//
//   - an entry overrides any earlier entry with the same or a higher index,
//   - a snapshot record whose entry the log does not have replaces the log,
//   - the last hard state counts,
//   - a gap is allowed only up to the position that the reader starts from.
type history struct {
	from Position
	keys *encryption.Keys
	// collect is set to keep the entries after h.from. Verify needs neither the entries nor the keys.
	collect bool

	metadata []byte
	state    hardState
	snaps    []Snapshot
	table    table
	entries  []*raftpb.Entry // after max(from.Index, table.before)

	// inSegment counts the records read from the current segment.
	inSegment int
	encrypted bool // whether the current segment is encrypted
}

// begin prepares to read the log, starting at the given segment.
func (h *history) begin(s *scanner, info SegmentInfo) {
	before := max(info.First, 1) - 1
	h.table.reset(before, 0)
	// The first segment of a log has no checksum before it; any other begins
	// with a crc record that holds the checksum so far.
	s.started = info.Seq == 0
}

// read applies all records of the segment that s has open. A write that a crash tore at the end of the
// last segment is returned in the torn result; other damage is an error. If yield is not nil, it is called
// with each record after the record has been applied.
func (h *history) read(s *scanner, seg *segment, last bool, yield func(frame) error) (torn *badFrame, err error) {
	h.inSegment, h.encrypted = 0, false
	for {
		f, ok, err := s.next()
		if h.inSegment == 2 && h.keys.Strict() && err == nil && (!ok || f.kind != KindKey) {
			return nil, corrupt(seg.name, 0, "%v", encryption.ErrPlaintext)
		}
		switch {
		case err != nil:
			return h.classify(s, seg, err, last)
		case !ok && h.inSegment < 2:
			return nil, corrupt(seg.name, s.off, "the segment ends inside its head")
		case !ok:
			return nil, nil
		}
		if err := h.add(seg, f); err != nil {
			return nil, recordError(seg.name, f.off, err)
		}
		if yield == nil {
			continue
		}
		if err := yield(f); err != nil {
			return nil, err
		}
	}
}

// classify distinguishes a torn write from damage, and both from a read error.
func (h *history) classify(s *scanner, seg *segment, cause error, last bool) (torn *badFrame, err error) {
	var bad *badFrame
	if !errors.As(cause, &bad) {
		return nil, cause
	}
	// A segment gets its name after its head is synced, so the key record cannot be torn.
	headIsComplete := h.inSegment >= 2 && (h.encrypted || !h.keys.Strict())
	if last && headIsComplete {
		isTorn, err := s.torn(bad)
		if err != nil {
			return nil, err
		}
		if isTorn {
			return bad, nil
		}
	}
	return nil, corrupt(seg.name, s.off, "%s", bad.reason)
}

// add applies a record. It also rejects damaged records with a good checksum:
// the checksum does not cover the record type.
func (h *history) add(seg *segment, f frame) error {
	h.inSegment++
	if err := checkPlace(f.kind, h.inSegment); err != nil {
		return err
	}
	switch f.kind {
	case KindMetadata:
		return h.addMetadata(f.data)
	case KindKey:
		return h.addKey(seg, f.data)
	case KindEntry, KindEncryptedEntry:
		return h.addEntry(seg, f)
	case KindState:
		s, err := parseHardState(f.data)
		if err != nil {
			return err
		}
		h.state = s
	case KindSnapshot:
		return h.addSnapshot(f.data)
	}
	return nil
}

// checkPlace checks the type of record n of a segment, counted from 1.
func checkPlace(kind Kind, n int) error {
	switch {
	case n == 1 && kind != KindCRC:
		return fmt.Errorf("the segment begins with a record of type %v, not crc", kind)
	case n == 2 && kind != KindMetadata:
		return fmt.Errorf("the second record has type %v, not metadata", kind)
	case n != 1 && kind == KindCRC:
		return fmt.Errorf("a crc record in the middle of a segment")
	case n != 3 && kind == KindKey:
		return fmt.Errorf("a key record in the middle of a segment")
	}
	return nil
}

func (h *history) addMetadata(b []byte) error {
	if h.metadata == nil {
		h.metadata = append([]byte{}, b...)
	}
	if !bytes.Equal(h.metadata, b) {
		return fmt.Errorf("the metadata differs from the first segment's")
	}
	return nil
}

// addKey finds the key of the segment.
func (h *history) addKey(seg *segment, info []byte) (err error) {
	h.encrypted = true
	if h.keys == nil && !h.collect {
		_, err = encryption.DataKeyNumber(h.metadata, info)
		return err
	}
	seg.key, err = h.keys.OpenFile(h.metadata, info)
	return err
}

func (h *history) addEntry(seg *segment, f frame) error {
	e, err := parseEntryRecord(f.record, h.encrypted)
	if err != nil {
		return err
	}
	index, last := base.Index(e.Index), h.table.last()
	switch {
	case index > max(last, h.from.Index)+1:
		return fmt.Errorf("entry %d follows entry %d, the ones between are missing", index, max(last, h.from.Index))
	case index > last+1: // the gap is part of the state the reader starts from
		h.reset(index-1, 0)
	}
	h.table.add(seg, index, base.Term(e.Term), newLocation(f.off, f.prev))
	if !h.collect {
		return nil
	}
	if index <= h.from.Index {
		h.entries = h.entries[:0]
		return nil
	}
	if n := len(h.entries); n > 0 {
		first := base.Index(h.entries[0].GetIndex())
		h.entries = h.entries[:max(index, first)-first]
	}
	m, err := f.message(e, seg.key)
	h.entries = append(h.entries, m)
	return err
}

func (h *history) addSnapshot(b []byte) error {
	s, err := parseSnapshot(b)
	if err != nil {
		return err
	}
	if s.Index == h.from.Index && s.Index > 0 && s.Term != h.from.Term && h.collect {
		return fmt.Errorf("the snapshot record of index %d has term %d, the state opened with it has %d",
			s.Index, s.Term, h.from.Term)
	}
	h.snaps = append(h.snaps, s)
	if h.table.snapshot(s.Index, s.Term) {
		h.entries = nil
	}
	return nil
}

func (h *history) reset(index base.Index, term base.Term) {
	h.table.reset(index, term)
	h.entries = nil
}

// finish joins the log to the position it was opened from. If the log does not
// contain that position, the state came from a leader and replaces the log.
func (h *history) finish() (replaced bool, err error) {
	if h.table.before > h.from.Index {
		return false, fmt.Errorf("the log goes on from a snapshot at index %d, newer than the state at index %d",
			h.table.before, h.from.Index)
	}
	if h.table.snapshot(h.from.Index, h.from.Term) {
		h.entries = nil
		return true, nil
	}
	return false, nil
}

func (h *history) replay() Replay {
	return Replay{
		Metadata:  h.metadata,
		HardState: h.state.message(),
		Entries:   h.entries,
		Snapshots: h.snaps,
	}
}
