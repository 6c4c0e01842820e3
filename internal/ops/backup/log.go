package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"keelson/internal/base"
	"keelson/internal/state/timeline"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// LogFile describes the changes of a range of revisions.
type LogFile struct {
	Base     string // directory of the newest base, see Manifest.Base
	From, To int64  // main revisions, both included
	// Time is a time when To was the current revision. It is stored in milliseconds.
	Time time.Time
}

// Parts of a log file, see docs/reference/format/backup.md.
const (
	logMagic   = "KEELBKUP"
	logVersion = 1

	partRecords = 1
	partState   = 2
	partTimes   = 3
	partEnd     = 4

	logHeadBytes  = len(logMagic) + 4
	partHeadBytes = 1 + 8
	endBytes      = 16
	// recordsPartBytes is about the size of a part with records.
	recordsPartBytes = 256 << 10
)

// ErrIncomplete means that records of the range are missing: a compaction has removed them.
var ErrIncomplete = errors.New("the range is incomplete")

// WriteLog stores the changes in a range of revisions and returns the length of the stored object. The write
// function must add every record in the range; if a record is missing, the error is ErrIncomplete.
func (r *Repository) WriteLog(ctx context.Context, f LogFile, write func(w *LogWriter) error) (bytes int64, err error) {
	name := f.object(logSuffix + r.Recipients.suffix())
	s, err := r.Recipients.seal(ctx, r.Store, name, func(out io.Writer) error {
		w := &LogWriter{file: f, out: out, last: base.Revision{Main: f.From - 1, Sub: -1}}
		if _, err := out.Write(binary.LittleEndian.AppendUint32([]byte(logMagic), logVersion)); err != nil {
			return err
		}
		if err := write(w); err != nil {
			return err
		}
		return w.end()
	})
	if err != nil {
		return 0, fmt.Errorf("back up revisions %d to %d: %w", f.From, f.To, err)
	}
	return s.bytes, nil
}

// LogWriter writes a log file.
type LogWriter struct {
	file           LogFile
	out            io.Writer
	last           base.Revision
	records, bytes uint64
	buf            []byte // records
	times          timeline.Timeline
}

// Record adds the next record, in revision order. It does not keep r.
func (w *LogWriter) Record(r *revlog.Record) error {
	next := base.Revision{Main: w.last.Main, Sub: w.last.Sub + 1}
	if r.Rev != next && r.Rev != (base.Revision{Main: w.last.Main + 1}) || r.Rev.Main < w.file.From ||
		r.Rev.Main > w.file.To {
		return fmt.Errorf("%w: revision %v follows %v", ErrIncomplete, r.Rev, w.last)
	}
	w.last = r.Rev
	was := len(w.buf)
	w.buf = revlog.AppendRecord(w.buf, r)
	w.records++
	w.bytes += uint64(len(w.buf) - was)
	if len(w.buf) < recordsPartBytes {
		return nil
	}
	return w.flush()
}

func (w *LogWriter) flush() error {
	err := w.part(partRecords, w.buf)
	w.buf = w.buf[:0]
	if cap(w.buf) > 4*recordsPartBytes {
		w.buf = nil
	}
	return err
}

func (w *LogWriter) part(kind byte, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	if _, err := w.out.Write(binary.LittleEndian.AppendUint64([]byte{kind}, uint64(len(data)))); err != nil {
		return err
	}
	_, err := w.out.Write(data)
	return err
}

// State adds leases, members, alarms and users as of the end of the range. The checkpoint's Log is
// ignored. The call may be omitted if only records have changed since the previous file.
func (w *LogWriter) State(ck *checkpoint.Checkpoint) error {
	if ck.Revision != w.file.To {
		return fmt.Errorf("the state is of revision %d, not %d", ck.Revision, w.file.To)
	}
	sent := *ck
	sent.Log = nil
	b, err := sent.Encode()
	if err != nil {
		return err
	}
	return w.part(partState, b)
}

// Time records a point in time and the revision that was current then. One point per second is enough.
// No point is needed for the end of the range.
func (w *LogWriter) Time(p timeline.Point) { w.times.Note(p.Time, p.Revision) }

func (w *LogWriter) end() error {
	if w.last.Main != w.file.To {
		return fmt.Errorf("%w: the last revision is %v", ErrIncomplete, w.last)
	}
	if err := w.flush(); err != nil {
		return err
	}
	if err := w.part(partTimes, w.times.AppendTo(nil)); err != nil {
		return err
	}
	totals := binary.LittleEndian.AppendUint64(make([]byte, 0, endBytes), w.records)
	return w.part(partEnd, binary.LittleEndian.AppendUint64(totals, w.bytes))
}
