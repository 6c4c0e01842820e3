package wal

import (
	"errors"
	"path"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Record describes one record for offline tools. The field that corresponds to its Kind is set, and owns
// its bytes. Data is only valid until the callback returns.
type Record struct {
	File   string // base name of the segment
	Offset int64  // offset of the length word
	Bytes  int64  // size, including the length word and padding
	Kind   Kind
	CRC    uint32
	Data   []byte

	// Entry is set for KindEntry and KindEncryptedEntry. Verify does not know the Data of the latter.
	Entry    *raftpb.Entry
	State    *raftpb.HardState // KindState
	Snapshot *Snapshot         // KindSnapshot
	DataKey  uint32            // KindKey
}

// Summary is what Verify found.
type Summary struct {
	Segments  []SegmentInfo
	Records   int
	Metadata  []byte
	HardState *raftpb.HardState
	Snapshots []Snapshot
	// FirstIndex and LastIndex bound the entries that were not overridden.
	// FirstIndex is LastIndex+1 if there are none.
	FirstIndex, LastIndex base.Index
	LastTerm              base.Term
	// EndOffset is the end of the last good record in the last segment.
	EndOffset int64
	// Torn describes an unfinished write after EndOffset, which Open would
	// truncate; "" if there is none.
	Torn string
}

// Valid returns the snapshot records whose index is committed, oldest first. etcd
// starts from the last of them.
func (s Summary) Valid() []Snapshot {
	var valid []Snapshot
	for _, snap := range s.Snapshots {
		if uint64(snap.Index) <= s.HardState.GetCommit() {
			valid = append(valid, snap)
		}
	}
	return valid
}

// Verify reads all records of the log in dir. It changes and locks nothing. It
// checks what Open checks, and calls yield, if not nil, for every record; an
// error from yield ends it. Damage is a *CorruptError: the records before it
// were yielded, and the summary covers them. It needs no key, because the checksums
// cover the ciphertext.
func Verify(fs vfs.FS, dir string, yield func(Record) error) (Summary, error) {
	return Decrypt(fs, dir, nil, yield)
}

// Decrypt is like Verify, but also decrypts every entry if keys is not nil. It may then return
// the same key errors as Open.
func Decrypt(fs vfs.FS, dir string, keys *encryption.Keys, yield func(Record) error) (Summary, error) {
	return verify(fs, dir, &history{keys: keys}, yield)
}

// Inspect reads the whole log, like Decrypt, and compares it with its mark. The damaged result is true if the
// log is corrupt; the summary then covers the records before the corruption. An error means that an
// intact log may still exist: files or keys are missing, or this is another log or an older copy.
func Inspect(opts Options, mark Mark) (sum Summary, damaged bool, err error) {
	h := &history{keys: opts.Keys, from: Position{Mark: mark}}
	sum, err = verify(opts.FS, opts.Dir, h, nil)
	var damage *CorruptError
	switch {
	case h.encrypted && opts.Keys == nil:
		return sum, false, errors.New("wal: the log is encrypted")
	case errors.As(err, &damage) && damage.Hint == hintReplace:
		return sum, true, nil
	case err != nil:
		return sum, false, err
	case sum.Torn != "" && sum.LastIndex < mark.Index: // a crash does not tear what was synced
		return sum, true, nil
	}
	return sum, false, h.checkOrigin()
}

func verify(fs vfs.FS, dir string, h *history, yield func(Record) error) (Summary, error) {
	infos, err := Segments(fs, dir)
	if err != nil {
		return Summary{}, err
	}
	if len(infos) == 0 {
		_, err := covering(dir, nil, 0)
		return Summary{}, err
	}
	sum := Summary{Segments: infos}
	if err := checkSequence(dir, infos); err != nil {
		return sum, err
	}
	h.from.Index = max(infos[0].First, 1) - 1
	s := &scanner{}
	h.begin(s, infos[0])
	for i, info := range infos {
		err = verifySegment(fs, path.Join(dir, info.Name), h, s, &sum, i == len(infos)-1, yield)
		if err != nil {
			break
		}
	}
	sum.Metadata, sum.HardState, sum.Snapshots = h.metadata, h.state.message(), h.snaps
	sum.FirstIndex, sum.LastIndex = h.table.first(), h.table.last()
	sum.LastTerm, _ = h.table.term(sum.LastIndex)
	sum.EndOffset = s.off
	return sum, err
}

func verifySegment(
	fs vfs.FS,
	name string,
	h *history,
	s *scanner,
	sum *Summary,
	last bool,
	yield func(Record) error,
) (err error) {
	file, err := fs.Open(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := s.open(file); err != nil {
		return err
	}
	seg := newSegment(0, 0, name, file)
	torn, err := h.read(s, seg, last, func(f frame) error {
		sum.Records++
		if yield == nil && seg.key == nil {
			return nil
		}
		r, err := f.toRecord(seg, h.metadata)
		if err != nil || yield == nil {
			return err
		}
		return yield(r)
	})
	if torn != nil {
		sum.Torn = torn.reason
	}
	return err
}

// toRecord converts a frame that the history has accepted.
func (f frame) toRecord(seg *segment, metadata []byte) (Record, error) {
	r := Record{File: path.Base(seg.name), Offset: f.off, Bytes: f.bytes, Kind: f.kind, CRC: f.crc, Data: f.data}
	switch f.kind {
	case KindEntry, KindEncryptedEntry:
		e, err := parseEntry(f.data)
		if err == nil {
			r.Entry, err = f.message(e, seg.key)
		}
		if err != nil {
			return r, recordError(seg.name, f.off, err)
		}
	case KindState:
		if s, err := parseHardState(f.data); err == nil {
			r.State = s.message()
		}
	case KindSnapshot:
		if s, err := parseSnapshot(f.data); err == nil {
			r.Snapshot = &s
		}
	case KindKey:
		if number, err := encryption.DataKeyNumber(metadata, f.data); err == nil {
			r.DataKey = number
		}
	}
	return r, nil
}
