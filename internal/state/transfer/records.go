package transfer

import (
	"context"
	"fmt"
	"io"

	"keelson/internal/storage/revlog"
)

// WriteRecords sends a snapshot as a stream of records. If the pace function is not nil, it is called before each
// write with the size of that write, and may block. Memory use is bounded by the largest record. After an
// error, or if ctx is canceled, the stream is incomplete, which the receiver detects. The caller should still
// abort the stream, so that the receiver notices immediately.
func WriteRecords(ctx context.Context, w io.Writer, s *State, pace func(bytes int)) error {
	ck := s.sent()
	if err := checkPosition(ck); err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	state, err := ck.Encode()
	if err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	f := newFrameWriter(w, ready(ctx, pace))
	t := totals{stateBytes: uint64(len(state))}
	if _, err := w.Write(appendStreamHeader(nil)); err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	if err := f.add(kindState, state); err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	if err := sendRecords(f, s, &t); err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	err = f.add(kindEnd, t.append(nil))
	if err == nil {
		err = f.flush()
	}
	if err != nil {
		return fmt.Errorf("send state: %w", err)
	}
	return nil
}

// ready returns the function that is called before each write.
func ready(ctx context.Context, pace func(int)) func(int) error {
	return func(n int) error {
		if pace != nil {
			pace(n)
		}
		return context.Cause(ctx)
	}
}

func sendRecords(f *frameWriter, s *State, t *totals) error {
	var (
		failed error
		one    []byte
	)
	err := s.Records(func(r revlog.Record) bool {
		if cap(one) > maxPayload {
			one = nil // do not keep the memory of one huge value
		}
		one = revlog.AppendRecord(one[:0], &r)
		t.records++
		t.recordBytes += uint64(len(one))
		failed = f.add(kindRecords, one)
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	return err
}

// recordReader decodes the records from the frames.
type recordReader struct {
	part []byte // start of a record that continues in the next frame
	rec  revlog.Record
	t    totals
}

// feed decodes the payload of the next frame. Records are valid until yield returns.
func (r *recordReader) feed(b []byte, yield func(*revlog.Record) error) error {
	for len(b) > 0 {
		if len(r.part) > 0 {
			var err error
			if b, err = r.complete(b, yield); err != nil {
				return err
			}
			continue
		}
		size := recordSize(b)
		if size > revlog.MaxEncodedBytes {
			return damaged("a record of %d bytes", size)
		}
		if size == 0 || size > int64(len(b)) {
			r.part = append(r.part[:0], b...)
			return nil
		}
		if err := r.take(b[:size], yield); err != nil {
			return err
		}
		b = b[size:]
	}
	return nil
}

// recordSize returns the length of the record at the start of b, or 0 if b is too short to tell.
func recordSize(b []byte) int64 {
	if len(b) < revlog.MinRecordBytes {
		return 0
	}
	return revlog.RecordBytes(b)
}

// complete moves bytes from b to r.part until r.part holds a whole record, and returns the rest of b.
func (r *recordReader) complete(b []byte, yield func(*revlog.Record) error) ([]byte, error) {
	want := recordSize(r.part)
	if want == 0 {
		want = revlog.MinRecordBytes
	}
	if want > revlog.MaxEncodedBytes {
		return nil, damaged("a record of %d bytes", want)
	}
	n := int(min(want-int64(len(r.part)), int64(len(b))))
	r.part = append(r.part, b[:n]...)
	if whole := recordSize(r.part); whole == 0 || whole > int64(len(r.part)) {
		return b[n:], nil
	}
	err := r.take(r.part, yield)
	r.part = r.part[:0]
	if cap(r.part) > maxPayload {
		r.part = nil
	}
	return b[n:], err
}

func (r *recordReader) take(b []byte, yield func(*revlog.Record) error) error {
	if err := revlog.DecodeRecord(b, &r.rec); err != nil {
		return damaged("record %d: %v", r.t.records+1, err)
	}
	r.t.records++
	r.t.recordBytes += uint64(len(b))
	return yield(&r.rec)
}
