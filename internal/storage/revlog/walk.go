package revlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// walkBytes is the size of one read of a walk. Processing it takes 0.1 ms, after which the
// walk yields to other goroutines.
const walkBytes = 256 << 10

// walker reads a segment file from start to end with ordinary reads, checks it, and yields
// each record. The raw argument of yield is the encoded record in plaintext. Both raw and r are valid until
// yield returns.
type walker struct {
	f         vfs.File
	encrypted bool
	key       *encryption.FileKey // if nil for an encrypted file, only checksums are verified
	id        uint64
	bytes     int64 // end of the last record
	yield     func(offset int64, raw []byte, r *Record) error

	buf    []byte
	off    int64  // file offset of buf[0]
	memory []byte // the current record, decrypted
	last   base.Revision
	rec    Record // the current record; it is a field so that it is allocated only once

	yielder clock.Yielder
}

// walkSegment walks over the first n bytes of the segment file with the given ID and key.
func walkSegment(
	f vfs.File,
	key *encryption.FileKey,
	id uint64,
	n int64,
	yield func(offset int64, raw []byte, r *Record) error,
) error {
	w := walker{f: f, encrypted: key != nil, key: key, id: id, bytes: n, yield: yield}
	return w.run()
}

func (w *walker) run() error {
	off, err := w.header()
	if err != nil {
		return err
	}
	for off < w.bytes {
		size, err := w.record(off)
		if err != nil {
			return err
		}
		off += size
	}
	return nil
}

// header checks the header and returns its end.
func (w *walker) header() (end int64, err error) {
	end = headerBytes
	if w.encrypted {
		end = encryptedHeaderBytes
	}
	head, err := w.at(0, end)
	if err != nil {
		return 0, err
	}
	if why := checkHeader(head, w.id); why != "" {
		return 0, w.corrupt(0, why)
	}
	return end, nil
}

// record checks and yields the record at off, and returns its size.
func (w *walker) record(off int64) (int64, error) {
	prefix, err := w.at(off, recordPrefixBytes)
	if err != nil {
		return 0, err
	}
	size := recordSize(prefix)
	if size > w.bytes-off {
		return 0, w.corrupt(off, fmt.Sprintf("a record of %d bytes does not fit before byte %d", size, w.bytes))
	}
	raw, err := w.at(off, size)
	if err != nil {
		return 0, err
	}
	if w.encrypted {
		if err := checkEncrypted(raw); err != nil {
			return 0, w.corrupt(off, err.Error())
		}
		if w.key == nil {
			return size, nil
		}
		if w.memory, err = decryptRecord(w.memory[:0], w.key, raw); err != nil {
			return 0, w.corrupt(off, err.Error())
		}
		raw = w.memory
	}
	r := &w.rec
	if err := openRecord(raw, r); err != nil {
		return 0, w.corrupt(off, err.Error())
	}
	if !w.last.Less(r.Rev) {
		return 0, w.corrupt(off, fmt.Sprintf("revision %v follows %v", r.Rev, w.last))
	}
	w.last = r.Rev
	return size, w.yield(off, raw, r)
}

// at returns n bytes starting at the given offset. The offset must not decrease between calls.
func (w *walker) at(off, n int64) ([]byte, error) {
	if off+n > w.bytes {
		return nil, w.corrupt(off, fmt.Sprintf("the segment ends at byte %d", w.bytes))
	}
	if have := w.off + int64(len(w.buf)); off+n > have {
		w.yielder.Yield()
		want := min(max(n, walkBytes), w.bytes-off)
		if int64(cap(w.buf)) < want {
			w.buf = make([]byte, want)
		}
		w.buf, w.off = w.buf[:want], off
		if got, err := w.f.ReadAt(w.buf, off); got < len(w.buf) {
			w.buf = w.buf[:0]
			if errors.Is(err, io.EOF) {
				return nil, w.corrupt(off, fmt.Sprintf("the file ends at byte %d", off+int64(got)))
			}
			return nil, err
		}
	}
	return w.buf[off-w.off : off-w.off+n : off-w.off+n], nil
}

func (w *walker) corrupt(off int64, why string) error {
	return &CorruptError{File: w.f.Name(), Offset: off, Reason: why}
}

// Walk reads the segments of m, checks every byte, and yields each record with its file and
// offset. No Log may have the directory open. It changes nothing. The record is valid until
// yield returns; an error from yield ends the walk.
//
// If a segment's key is missing or wrong, only its checksums are verified. Walk then continues
// with the other segments and, unless one is damaged, returns a *encryption.MissingKeyError or
// encryption.ErrWrongKey at the end.
func Walk(
	fs vfs.FS,
	keys *encryption.Keys,
	dir string,
	m Manifest,
	yield func(file string, offset int64, r Record) error,
) error {
	return walkAll(m, func(info SegmentInfo) error { return walkOne(fs, keys, dir, info, yield) })
}

// walkAll walks each segment of m. It stops at the first error, except that a key error is
// returned only after all segments have been walked.
func walkAll(m Manifest, walk func(SegmentInfo) error) error {
	if err := m.check(); err != nil {
		return err
	}
	var unread error
	for _, info := range m.Segments {
		if err := walk(info); encryption.IsKeyError(err) {
			unread = cmp.Or(unread, err)
		} else if err != nil {
			return err
		}
	}
	return unread
}

func walkOne(
	fs vfs.FS,
	keys *encryption.Keys,
	dir string,
	info SegmentInfo,
	yield func(file string, offset int64, r Record) error,
) error {
	f, err := fs.Open(segmentName(dir, info.ID))
	if err != nil {
		return err
	}
	key, err := readHeader(f, info.ID, keys)
	if encryption.IsKeyError(err) {
		w := walker{f: f, encrypted: true, id: info.ID, bytes: info.Bytes}
		return errors.Join(cmp.Or(w.run(), err), f.Close())
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	var tab table
	err = walkSegment(f, key, info.ID, info.Bytes, func(off int64, _ []byte, r *Record) error {
		if !tab.fits(r.Rev.Main) {
			return &CorruptError{File: f.Name(), Offset: off, Reason: "revisions are too far apart"}
		}
		tab.add(r.Rev, off)
		return yield(f.Name(), off, *r)
	})
	if err == nil {
		err = matches(f.Name(), &tab, info)
	}
	return errors.Join(err, f.Close())
}

// matches checks the number and revisions of the records against the manifest.
func matches(name string, tab *table, info SegmentInfo) error {
	if int64(len(tab.pos)) == info.Records && tab.first() == info.First && tab.last() == info.Last {
		return nil
	}
	return &CorruptError{File: name, Offset: headerBytes, Reason: fmt.Sprintf(
		"it holds %d records from %v to %v, the checkpoint says %d from %v to %v",
		len(tab.pos), tab.first(), tab.last(), info.Records, info.First, info.Last)}
}

// WalkLive is like Walk, but skips the records that were dead when m was captured. Dead records may be reclaimed
// in any order, so a key's newer dead record may be gone while an older record is still present.
func WalkLive(
	fs vfs.FS,
	keys *encryption.Keys,
	dir string,
	m Manifest,
	yield func(file string, offset int64, r Record) error,
) error {
	return walkAll(m, func(info SegmentInfo) error {
		dead := make([]uint64, (info.Records+63)/64)
		for from, to := range info.Dead.runs(int(info.Records)) {
			for i := from; i < to; i++ {
				dead[i/64] |= 1 << (i % 64)
			}
		}
		n := 0
		return walkOne(fs, keys, dir, info, func(file string, offset int64, r Record) error {
			i := n
			n++
			// If there are more records than the manifest says, walkOne returns an error at the end.
			if i/64 < len(dead) && dead[i/64]>>(i%64)&1 == 1 {
				return nil
			}
			return yield(file, offset, r)
		})
	})
}
