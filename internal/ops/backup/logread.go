package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"filippo.io/age"

	"keelson/internal/state/timeline"
	"keelson/internal/storage/revlog"
)

// logReader holds the callbacks for the parts of a log file. Any of them may be nil.
type logReader struct {
	want   func(f LogFile) bool            // reports whether to read this file
	record func(r *revlog.Record) error    // in revision order; valid until it returns
	state  func(f LogFile, b []byte) error // an encoded checkpoint, valid until it returns
	times  func(f LogFile, t *timeline.Timeline)
}

// readLog reads a stored log file, or all the log files contained in a merged file.
func readLog(ctx context.Context, s Store, ids []age.Identity, l Log, to logReader) error {
	return fetch(ctx, s, l.Name, func(in io.Reader) error {
		if !l.Merged {
			return to.file(in, l.Name, l.LogFile, ids)
		}
		for t := tar.NewReader(in); ; {
			h, err := t.Next()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			f, merged, ok := parseLog(h.Name)
			if !ok || merged {
				return fmt.Errorf("%q in it is no log file", h.Name)
			}
			f.Base = l.Base
			if err := to.file(t, h.Name, f, ids); err != nil {
				return fmt.Errorf("%s in it: %w", h.Name, err)
			}
		}
	})
}

// fetch opens an object and passes it to the read function. An error from that function is reported as damage
// to the object, unless it is an errUse or the store itself has failed.
func fetch(ctx context.Context, s Store, name string, read func(io.Reader) error) error {
	object, err := s.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return &DamagedError{name, errors.New("it is missing")}
	}
	if err != nil {
		return err
	}
	defer object.Close()
	in := &objectReader{r: object}
	err = read(in)
	var use errUse
	switch {
	case err == nil:
		return nil
	case in.failed != nil:
		return fmt.Errorf("read %s: %w", name, in.failed)
	case errors.As(err, &use):
		return use.error
	}
	return &DamagedError{name, err}
}

// objectReader remembers an error of the store.
type objectReader struct {
	r      io.Reader
	failed error
}

func (o *objectReader) Read(b []byte) (int, error) {
	n, err := o.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		o.failed = err
	}
	return n, err
}

// errUse is an error in the use of an object's content, such as a full disk. The object is not damaged.
type errUse struct{ error }

func (e errUse) Unwrap() error { return e.error }

// file reads one log file.
func (to *logReader) file(in io.Reader, name string, f LogFile, ids []age.Identity) error {
	if to.want != nil && !to.want(f) {
		return nil
	}
	text, err := unseal(in, name, ids)
	if err != nil {
		return err
	}
	defer text.Close()
	r := bufio.NewReader(text)
	head := make([]byte, logHeadBytes)
	if _, err := io.ReadFull(r, head); err != nil {
		return short(err)
	}
	if v := binary.LittleEndian.Uint32(head[len(logMagic):]); string(head[:len(logMagic)]) != logMagic || v != logVersion {
		return fmt.Errorf("it starts with %q, version %d; this release knows version %d", head[:len(logMagic)], v, logVersion)
	}
	var records, size uint64
	var part bytes.Buffer
	for {
		var h [partHeadBytes]byte
		if _, err := io.ReadFull(r, h[:]); err != nil {
			return short(err)
		}
		length := binary.LittleEndian.Uint64(h[1:])
		part.Reset()
		if n, err := io.CopyN(&part, r, int64(min(length, math.MaxInt64))); err != nil || uint64(n) != length {
			return short(err)
		}
		switch b := part.Bytes(); h[0] {
		case partRecords:
			n, err := to.records(b)
			if err != nil {
				return err
			}
			records, size = records+n, size+length
		case partState:
			if to.state != nil {
				err = to.state(f, b)
			}
		case partTimes:
			var t timeline.Timeline
			if err = t.Restore(b); err == nil && to.times != nil {
				to.times(f, &t)
			}
		case partEnd:
			if len(b) != endBytes || binary.LittleEndian.Uint64(b) != records || binary.LittleEndian.Uint64(b[8:]) != size {
				return fmt.Errorf("it has %d records of %d bytes, its end says otherwise", records, size)
			}
			if n, err := io.Copy(io.Discard, r); n > 0 || err != nil { // reading to the end also checks the last checksum
				return errors.Join(fmt.Errorf("%d bytes follow its end", n), err)
			}
			return nil
		default: // skip parts added by a later release
		}
		if err != nil {
			return err
		}
	}
}

// records decodes a part with records.
func (to *logReader) records(b []byte) (n uint64, err error) {
	var r revlog.Record
	for ; len(b) > 0; n++ {
		size := int64(math.MaxInt64)
		if len(b) >= revlog.MinRecordBytes {
			size = revlog.RecordBytes(b)
		}
		if size > int64(len(b)) {
			return n, errors.New("a record is longer than its part")
		}
		if err := revlog.DecodeRecord(b[:size], &r); err != nil {
			return n, err
		}
		if to.record != nil {
			if err := to.record(&r); err != nil {
				return n, err
			}
		}
		b = b[size:]
	}
	return n, nil
}

// short replaces a nil or EOF error with an error saying that the file ends too early.
func short(err error) error {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("it ends too early")
	}
	return err
}
