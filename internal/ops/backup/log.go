package backup

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"keelson/internal/base"
	"keelson/internal/state"
	"keelson/internal/storage/checkpoint"
)

// Log is the header of a log file. A member writes log files with one segment, and later merges them into one file
// per hour.
type Log struct {
	From     Position `json:"from"`
	To       Position `json:"to"`
	Segments int      `json:"segments"`
	// Earliest and Latest bound all times in the file, except From.Time.
	Earliest Millis `json:"earliest"`
	Latest   Millis `json:"latest"`

	Object `json:"-"`
	signed bool
}

// Segment describes the changes between two positions. Its revisions are those after From.Revision, up to and
// including To.Revision. There are none if only users, leases or the like have changed.
type Segment struct {
	From Position `json:"from"`
	To   Position `json:"to"`
	// Marks date the revisions within the segment. They are in the order in which they were taken, which is not
	// the order of their times if the clock was set back.
	Marks []Mark `json:"marks,omitempty"`
}

// Mark records that the store had reached Revision at Time. The time must be read after the revision.
type Mark struct {
	Revision int64  `json:"r"`
	Time     Millis `json:"t"`
	// After is the last time at which the store was known not to have passed the revision Previous, or 0 if there is
	// no such time. The revisions above Previous were therefore written between After and Time. Previous is not
	// stored, because within a segment it is always the revision of the preceding mark or of the segment's start.
	After    Millis `json:"a,omitzero"`
	Previous int64  `json:"-"`
}

// thinMarks keeps every nth mark, including the last, so that at most limit marks are left.
func thinMarks(all []Mark, limit int) []Mark {
	if len(all) <= limit {
		return all
	}
	var kept []Mark
	for group := range slices.Chunk(all, (len(all)+limit-1)/limit) {
		m := group[len(group)-1]
		m.After = group[0].After
		kept = append(kept, m)
	}
	return kept
}

// maxMarks is the most marks that a segment keeps, which matters after a long outage of the store.
const maxMarks = 10_000

// ownMarks returns the marks that date the segment's revisions.
func (s Segment) ownMarks() []Mark {
	var own []Mark
	last := s.From.Revision
	for _, m := range s.Marks {
		if m.Revision > s.To.Revision {
			m.Revision, m.Time = s.To.Revision, s.To.Time
		}
		if m.Previous > last {
			m.After = 0 // Some marks are missing, so nothing is known about the revisions up to Previous.
		}
		if m.Revision > last {
			own = append(own, m)
			last = m.Revision
		}
	}
	return thinMarks(own, maxMarks)
}

// The payload of a segment is a sequence of items: a kind, and then varints with the main revision, the
// subrevision and the length of the data that follows.
const (
	itemPut    = 1 // the data is a marshaled KeyValue
	itemDelete = 2 // the data is a marshaled KeyValue with only a key
	itemStores = 3 // the data is a checkpoint with the leases, members, alarms and users at the segment's end

	// maxItemBytes matches the largest raft message.
	maxItemBytes = 512 << 20
	bufferBytes  = 256 << 10
)

type item struct {
	kind byte
	rev  base.Revision
	data []byte
}

func writeItem(w *bufio.Writer, it item) error {
	if len(it.data) > maxItemBytes {
		return fmt.Errorf("revision %d has %d bytes, which exceeds the limit of %d", it.rev.Main, len(it.data), maxItemBytes)
	}
	head := append(w.AvailableBuffer(), it.kind)
	head = binary.AppendUvarint(head, uint64(it.rev.Main))
	head = binary.AppendUvarint(head, uint64(it.rev.Sub))
	head = binary.AppendUvarint(head, uint64(len(it.data)))
	_, _ = w.Write(head) // The next Write reports the error.
	_, err := w.Write(it.data)
	return err
}

// readItems passes each item to the yield function. The data of a record is valid until that function
// returns, but the function may keep the data of the stores.
func readItems(in io.Reader, yield func(item) error) error {
	r := bufio.NewReaderSize(in, 32<<10)
	var data []byte
	for {
		kind, err := r.ReadByte()
		if err == io.EOF {
			return nil
		}
		var numbers [3]uint64
		for i := 0; i < len(numbers) && err == nil; i++ {
			numbers[i], err = binary.ReadUvarint(r)
		}
		if err != nil {
			return truncatedAtEOF(err)
		}
		if numbers[2] > maxItemBytes {
			return fmt.Errorf("it has an item of %d bytes, which exceeds the limit of %d", numbers[2], maxItemBytes)
		}
		data, err = readData(r, data, int(numbers[2]))
		if err != nil {
			return truncatedAtEOF(err)
		}
		rev := base.Revision{Main: int64(numbers[0]), Sub: int64(numbers[1])}
		if err := yield(item{kind, rev, data}); err != nil {
			return err
		}
		if kind == itemStores {
			data = nil
		}
	}
}

// readData reads n bytes, and reuses buf if it is large enough. Otherwise it allocates once, because growing in
// steps would take several times the size. It does so only after the first bytes have arrived, so that a false
// length at the end of a short payload costs nothing.
func readData(r *bufio.Reader, buf []byte, n int) ([]byte, error) {
	if n > cap(buf) {
		if _, err := r.Peek(min(n, r.Size())); err != nil {
			return nil, err
		}
		// Spare capacity keeps a series of slowly growing items from allocating each time.
		buf = make([]byte, n, n+min(n/4, 16<<20))
	}
	_, err := io.ReadFull(r, buf[:n])
	return buf[:n], err
}

// ErrIncomplete means that some records of a segment are missing, usually because a compaction has removed them.
var ErrIncomplete = errors.New("some revisions are missing")

// sequence checks that the records of a segment have no holes.
type sequence struct {
	last base.Revision
	end  int64
}

func newSequence(s Segment) sequence {
	// No record can follow the subrevision -2, so the first record must begin a new revision.
	return sequence{last: base.Revision{Main: s.From.Revision, Sub: -2}, end: s.To.Revision}
}

func (s *sequence) add(rev base.Revision) error {
	sameRevision := rev == base.Revision{Main: s.last.Main, Sub: s.last.Sub + 1}
	nextRevision := rev == base.Revision{Main: s.last.Main + 1}
	if !sameRevision && !nextRevision || rev.Sub < 0 || rev.Main > s.end {
		return fmt.Errorf("%w: record %v follows revision %d", ErrIncomplete, rev, s.last.Main)
	}
	s.last = rev
	return nil
}

func (s *sequence) finish() error {
	if s.last.Main != s.end {
		return fmt.Errorf("%w: the records end at revision %d instead of %d", ErrIncomplete, s.last.Main, s.end)
	}
	return nil
}

// LogWriter writes the payload of a segment.
type LogWriter struct {
	out      *bufio.Writer
	index    base.Index
	sequence sequence
}

// Record adds the next record, in revision order. The payload is the marshaled KeyValue, and is not retained.
func (w *LogWriter) Record(rev base.Revision, tombstone bool, payload []byte) error {
	if err := w.sequence.add(rev); err != nil {
		return err
	}
	kind := byte(itemPut)
	if tombstone {
		kind = itemDelete
	}
	return writeItem(w.out, item{kind, rev, payload})
}

// Stores adds the leases, members, alarms and users from a checkpoint that was captured at the segment's end. The
// call may be omitted if they are known to be the same as at the segment's start; see StoresDigest.
func (w *LogWriter) Stores(ck *checkpoint.Checkpoint) error {
	if ck.Applied != w.index {
		return fmt.Errorf("the checkpoint is at index %d, but the segment ends at %d", ck.Applied, w.index)
	}
	saved := *ck
	saved.Log, saved.Sections = nil, storeSections(ck)
	b, err := saved.Encode()
	if err != nil {
		return err
	}
	return writeItem(w.out, item{kind: itemStores, data: b})
}

// storeSections returns the sections of a checkpoint that a restore needs.
func storeSections(ck *checkpoint.Checkpoint) []checkpoint.Section {
	var sections []checkpoint.Section
	for _, name := range []string{state.SectionLeases, state.SectionMembers, state.SectionAlarms, state.SectionAuth} {
		if data, ok := ck.Section(name); ok {
			sections = append(sections, checkpoint.Section{Name: name, Data: data})
		}
	}
	return sections
}

// StoresDigest returns a digest of what LogWriter.Stores would save, so that the caller can detect changes.
func StoresDigest(ck *checkpoint.Checkpoint) (digest [sha256.Size]byte) {
	h := sha256.New()
	for _, s := range storeSections(ck) {
		fmt.Fprintf(h, "%s %d:", s.Name, len(s.Data))
		h.Write(s.Data)
	}
	h.Sum(digest[:0])
	return digest
}

// WriteLog stores a log file with one segment, and returns the size of the object. The write function must add
// every record of the segment; otherwise the error wraps ErrIncomplete. s.From must be the position of a base or
// the end of an earlier log file. Marks outside the segment's revisions are ignored.
func (w *Writer) WriteLog(ctx context.Context, s Segment, write func(*LogWriter) error) (int64, error) {
	size, err := w.writeLog(ctx, s, write)
	if err != nil {
		return 0, fmt.Errorf("back up the changes from revision %d to %d: %w", s.From.Revision, s.To.Revision, err)
	}
	return size, nil
}

func (w *Writer) writeLog(ctx context.Context, s Segment, write func(*LogWriter) error) (int64, error) {
	s.Marks = s.ownMarks()
	l := Log{From: s.From, To: s.To, Segments: 1, Earliest: s.To.Time, Latest: s.To.Time}
	for _, m := range s.Marks {
		l.Earliest, l.Latest = min(l.Earliest, m.Time), max(l.Latest, m.Time)
	}
	if err := checkOrder(s.From, s.To); err != nil {
		return 0, err
	}
	if err := w.beginLog(ctx, s.From); err != nil {
		return 0, err
	}
	name := logName(w.id, s.From, s.To)
	size, err := w.repo.upload(ctx, name, func(out io.Writer) error {
		frames := newFrameWriter(out, name, w.repo.key)
		if err := errors.Join(frames.writeJSON(frameHeader, l), frames.writeJSON(frameSegment, s)); err != nil {
			return err
		}
		err := w.repo.key.encode(frames, func(out io.Writer) error {
			payload := &LogWriter{bufio.NewWriterSize(out, bufferBytes), s.To.Index, newSequence(s)}
			if err := write(payload); err != nil {
				return err
			}
			return errors.Join(payload.sequence.finish(), payload.out.Flush())
		})
		if err != nil {
			return err
		}
		return frames.end()
	})
	if err == nil {
		w.advance(s.To, name)
	}
	return size, err
}

// checkOrder checks that a segment or a log file leads forward, so that links cannot form a cycle.
func checkOrder(from, to Position) error {
	if to.Index <= from.Index || to.Revision < from.Revision || from.Revision < 1 {
		return fmt.Errorf("it leads from index %d and revision %d to index %d and revision %d",
			from.Index, from.Revision, to.Index, to.Revision)
	}
	return nil
}

// readLogHeader returns the header of a log file, from the cache if possible.
func (r *Repository) readLogHeader(ctx context.Context, o Object) (*Log, error) {
	r.mu.Lock()
	l := r.logs[o]
	r.mu.Unlock()
	if l != nil {
		return l, nil
	}
	l = &Log{Object: o}
	err := r.fetch(ctx, o.Name, func(in io.Reader) error {
		frames, err := newFrameReader(in, o.Name, r.key, l)
		if err != nil {
			return err
		}
		l.signed = frames.signed
		return checkOrder(l.From, l.To)
	})
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.logs[o] = l
	return l, nil
}

// maxSegments limits the segments in a log file. An hour has at most 3,600.
const maxSegments = 10_000

// readSegments reads a whole log file, and passes each segment with its encoded payload to the visit function,
// which need not read the payload. It checks that the segments lead from l.From to l.To.
func (r *Repository) readSegments(ctx context.Context, l *Log, visit func(Segment, io.Reader) error) error {
	return r.fetch(ctx, l.Name, func(in io.Reader) error {
		frames, err := newFrameReader(in, l.Name, r.key, new(Log))
		if err != nil {
			return err
		}
		if err := frames.next(); err != nil {
			return err
		}
		at := l.From
		for n := 0; n < maxSegments && frames.kind == frameSegment; n++ {
			var s Segment
			if err := frames.readJSON(frameSegment, &s); err != nil {
				return err
			}
			if s.From != at || len(s.Marks) > maxMarks {
				return fmt.Errorf("its segment at index %d does not continue the one before", s.From.Index)
			}
			if err := errors.Join(checkOrder(s.From, s.To), frames.next()); err != nil {
				return err
			}
			payload := &payloadReader{frames: frames}
			if err := visit(s, payload); err != nil {
				return err
			}
			if _, err := io.Copy(io.Discard, payload); err != nil {
				return err
			}
			at = s.To
		}
		if at != l.To {
			return fmt.Errorf("it ends at index %d, but its header says %d", at.Index, l.To.Index)
		}
		return frames.end()
	})
}

// segmentsOf returns the segments of a log file, after checking every seal. It does not decrypt.
func (r *Repository) segmentsOf(ctx context.Context, l *Log) ([]Segment, error) {
	var all []Segment
	err := r.readSegments(ctx, l, func(s Segment, _ io.Reader) error {
		all = append(all, s)
		return nil
	})
	return all, r.noteDamage(l.Object, err)
}
