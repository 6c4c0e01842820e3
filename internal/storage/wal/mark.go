package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// Mark identifies a log by one applied entry and the checksum of all records
// before it. An applied entry is never overridden. So if a log has a different entry at Index, or no
// entry at all, it is not the log that the mark was taken from, but an older copy or another
// member's log.
type Mark struct {
	Index base.Index // zero means that there is no mark
	Term  base.Term  // zero means that only the index is known
	Sum   uint32     // checksum of all records before the entry
	// Generation is the member's generation, or 0 if it is unknown. It says nothing about the log. It is kept
	// here so that a member whose checkpoints are damaged still knows from whom it may accept a repair.
	Generation base.GenerationID
}

// Mark returns the mark of entry i. ok is false if the log does not hold the
// entry: it was released, or it came as part of a snapshot.
func (w *WAL) Mark(i base.Index) (m Mark, ok bool) {
	w.index.RLock()
	defer w.index.RUnlock()
	return w.index.table.mark(i)
}

func (t *table) mark(i base.Index) (m Mark, ok bool) {
	if i < t.first() || i > t.last() {
		return Mark{}, false
	}
	r := &t.runs[t.find(i)]
	term, _ := t.term(i)
	return Mark{Index: i, Term: term, Sum: uint32(r.locations[i-r.first].prev)}, true
}

// MarkName is the file in the checkpoint directory that stores how far the raft
// log was applied. A member refuses to start with a raft log that ends before that point.
const MarkName = "raftlog.mark"

// The mark is kept outside of the log's directory, so that it stays when the log
// is moved, restored or mounted over:
//
//	0           8        16       24    28           36    40
//	| KEELMARK  | index  | term   | sum | generation | CRC |      little endian, CRC-32C of the rest
//
// It is written in place: it lies in one sector, which a disk writes atomically.
const (
	markMagic = "KEELMARK"
	markBytes = 40
	// shortMarkBytes is the length of a mark from an earlier version, which has no generation.
	shortMarkBytes = 32
)

// WriteMark replaces the mark in a file. If the sync argument is true, the content is durable on
// return. The file's name is only durable after a SyncDir.
func WriteMark(fsys vfs.FS, name string, m Mark, sync bool) (err error) {
	f, err := fsys.OpenReadWrite(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = fsys.Create(name)
	}
	if err != nil {
		return fmt.Errorf("wal: write mark: %w", err)
	}
	b := append(make([]byte, 0, markBytes), markMagic...)
	b = binary.LittleEndian.AppendUint64(b, uint64(m.Index))
	b = binary.LittleEndian.AppendUint64(b, uint64(m.Term))
	b = binary.LittleEndian.AppendUint32(b, m.Sum)
	b = binary.LittleEndian.AppendUint64(b, uint64(m.Generation))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli()))
	_, err = f.WriteAt(b, 0)
	if err == nil && sync {
		err = f.SyncData()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("wal: write mark: %w", err)
	}
	return nil
}

// ReadMark reads a mark that WriteMark wrote. It returns the zero Mark if the file is missing.
func ReadMark(fsys vfs.FS, name string) (m Mark, err error) {
	b, err := vfs.ReadFile(fsys, name, markBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Mark{}, nil
	case err != nil:
		return Mark{}, fmt.Errorf("wal: read mark: %w", err)
	case len(b) != markBytes && len(b) != shortMarkBytes || string(b[:8]) != markMagic ||
		crc32.Checksum(b[:len(b)-4], castagnoli()) != binary.LittleEndian.Uint32(b[len(b)-4:]):
		return Mark{}, fmt.Errorf("wal: read mark: %s holds none", name)
	}
	m = Mark{
		Index: base.Index(binary.LittleEndian.Uint64(b[8:])), Term: base.Term(binary.LittleEndian.Uint64(b[16:])),
		Sum: binary.LittleEndian.Uint32(b[24:]),
	}
	if len(b) == markBytes {
		m.Generation = base.GenerationID(binary.LittleEndian.Uint64(b[28:]))
	}
	return m, nil
}

// ForeignError means that the member's state was not built from this log. No file
// was changed.
type ForeignError struct {
	Dir    string
	Reason string
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf(
		"the raft log in %s is not the one that this member's data was made from: %s; %s",
		e.Dir,
		e.Reason,
		hintForeign,
	)
}

// hintForeign is the hint for a log that was swapped for another log, which may lack
// acknowledged writes.
const hintForeign = "bring back the raft log that this member used last (is the right disk mounted there?); " +
	"if it is gone, remove this member from the cluster " +
	"and add it again with an empty data directory, or restore a snapshot if it is the only one"

// checkOrigin returns an error unless the state at h.from was made from this log.
func (h *history) checkOrigin() error {
	t, from, m := &h.table, &h.from, h.from.Mark
	end := t.last()
	if !from.Followed { // the state may be newer than the log
		end = max(end, from.Index)
	}
	if applied := max(from.Index, m.Index); applied > end {
		return fmt.Errorf(
			"it ends at entry %d, and this member had entries up to %d: it is an older copy, or another log",
			t.last(),
			applied,
		)
	}
	if got, ok := t.mark(m.Index); ok && m.Term != 0 && (got.Term != m.Term || got.Sum != m.Sum) {
		return fmt.Errorf("its entries up to %d are not those that were applied", m.Index)
	}
	if !from.Followed {
		return nil
	}
	if term, ok := t.term(from.Index); ok && from.Index > 0 && term != from.Term {
		return fmt.Errorf("its entry %d is of term %d, and one of term %d was applied", from.Index, term, from.Term)
	}
	for _, s := range h.snaps {
		if from.Index == 0 && s.Index > 0 {
			return fmt.Errorf("it goes with the checkpoint of entry %d, which is missing", s.Index)
		}
	}
	return nil
}
