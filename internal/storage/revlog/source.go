package revlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// source reads the records of one segment. It is immutable:
//
//	0        header             tailOff              end
//	|--------|---- in the file ----|---- in tail ------|
//	                            tail[0]
//
// A sealed segment has no tail. The tail is on the heap, so slices of it stay valid after
// the source is released. The tail is plaintext even if the file is encrypted, in which case each record
// is preceded by a gap; see appender.gap.
type source struct {
	file    *segFile
	tab     table
	end     int64
	tail    *sharedTail // nil if the source has no tail
	tailOff int64
	local   bool // if set, Options.Repair is not used
}

// sharedTail is the tail buffer as views see it. The appender withdraws the buffer once it has written all of it and
// moves on, and the views then read those records from the file. Otherwise every view that a stalled client holds
// could keep a buffer of its own in memory.
type sharedTail struct{ buffer atomic.Pointer[[]byte] }

// share returns a sharedTail for the whole capacity of b.
func share(b []byte) *sharedTail {
	t := new(sharedTail)
	b = b[:cap(b)]
	t.buffer.Store(&b)
	return t
}

// bytes returns the buffer, or nil if it has been withdrawn or t is nil.
func (t *sharedTail) bytes() []byte {
	if t == nil {
		return nil
	}
	if b := t.buffer.Load(); b != nil {
		return *b
	}
	return nil
}

// withdraw drops the buffer, whose records must all be in the file. It does nothing if t is nil.
func (t *sharedTail) withdraw() {
	if t != nil {
		t.buffer.Store(nil)
	}
}

// extent returns the start and end offset of record i.
func (s *source) extent(i int) (from, to int64) {
	from, to = int64(s.tab.pos[i].offset), s.end
	if i+1 < len(s.tab.pos) {
		to = int64(s.tab.pos[i+1].offset)
	}
	return from, to
}

// decrypts returns the buffer size needed to decrypt record i, or 0 if the record is plaintext. If the tail is
// withdrawn after the call, the record is decrypted into a new buffer.
func (s *source) decrypts(i int) int {
	if s.file.key == nil || int64(s.tab.pos[i].offset) >= s.tailOff && s.tail.bytes() != nil {
		return 0
	}
	from, to := s.extent(i)
	return int(to - from - encryptedOverhead)
}

// record reads record i into r, which then aliases the tail, the mapping or, if there is no mapping, a new
// buffer. An encrypted record is decrypted into the memory argument, which must be empty and have the
// capacity s.decrypts(i). If that argument is nil, a new buffer is allocated.
//
// A damaged record is fetched through Options.Repair.
func (s *source) record(i int, r *Record, memory []byte) error {
	if err := s.stored(i, r, memory); err != nil {
		return s.repaired(i, r, err)
	}
	return nil
}

// repaired fetches record i through Options.Repair. cause is the error from reading the local copy,
// and is returned if there is no other copy.
func (s *source) repaired(i int, r *Record, cause error) error {
	if s.file.repair == nil || s.local {
		return cause
	}
	sum := make([]byte, 4)
	from, _ := s.extent(i)
	damage := new(CorruptError)
	if !errors.As(cause, &damage) { // the disk cannot read it
		damage = &CorruptError{File: s.file.name, Offset: from, Reason: cause.Error()}
	}
	if s.file.key != nil || s.readAt(sum, from) != nil {
		clear(sum)
	}
	got, err := s.file.repair(s.tab.rev(i), binary.LittleEndian.Uint32(sum), damage)
	if err != nil {
		return cause
	}
	*r = got
	return nil
}

// longRecordBytes is the size from which a record is requested from the disk as a whole. Otherwise each
// of its pages would need a separate read.
const longRecordBytes = 32 << 10

// stored is like the record method, but does not repair a damaged record.
func (s *source) stored(i int, r *Record, memory []byte) error {
	from, to := s.extent(i)
	key := s.file.key
	if from >= s.tailOff {
		if tail := s.tail.bytes(); tail != nil {
			return s.checked(i, r, openRecord(tail[from+overhead(key)-s.tailOff:to-s.tailOff], r))
		}
	}
	if mp := s.file.mapping.Load(); mp != nil && to <= int64(len(mp.data)) {
		if to-from >= longRecordBytes && !vfs.Resident(mp.data, (from+to)/2) {
			vfs.WillNeed(mp.data, from, to)
		}
		return s.checked(i, r, openMapped(mp.data[from:to], key, r, memory))
	}
	b := make([]byte, to-from)
	if err := s.readAt(b, from); err != nil {
		return err
	}
	return s.checked(i, r, openStored(b, key, r, memory))
}

// checked adds file and offset to an error of opening record i, and checks that the
// record has the expected revision.
func (s *source) checked(i int, r *Record, err error) error {
	if want := s.tab.rev(i); err == nil && r.Rev != want {
		err = fmt.Errorf("the record is of revision %v, the position table says %v", r.Rev, want)
	}
	if err == nil {
		return nil
	}
	*r = Record{}
	from, _ := s.extent(i)
	return &CorruptError{File: s.file.name, Offset: from, Reason: err.Error()}
}

// readAt fills b from the given offset. It returns a *CorruptError if the file ends too early.
func (s *source) readAt(b []byte, off int64) error {
	n, err := s.file.f.ReadAt(b, off)
	switch {
	case n == len(b):
		return nil
	case errors.Is(err, io.EOF):
		return &CorruptError{File: s.file.name, Offset: off, Reason: fmt.Sprintf("the file ends at byte %d", off+int64(n))}
	}
	return err
}

// scan yields the records starting at index i, up to but not including the given revision. A record is valid
// until yield returns. scan returns false if yield returned false.
func (s *source) scan(i int, to base.Revision, yield func(Record) bool) (bool, error) {
	var (
		r      Record
		chunk  chunkReader
		ahead  readAhead
		memory []byte // for a decrypted record
	)
	for ; i < len(s.tab.pos) && s.tab.rev(i).Less(to); i++ {
		from, end := s.extent(i)
		if s.file.key != nil {
			memory = slices.Grow(memory[:0], s.decrypts(i))
		}
		var err error
		if mp := s.file.mapping.Load(); from >= s.tailOff || mp != nil && end <= int64(len(mp.data)) {
			if from < s.tailOff {
				ahead.reach(mp.data, end)
			}
			err = s.record(i, &r, memory)
		} else {
			var b []byte
			if b, err = chunk.next(s, i, from, end); err == nil {
				err = s.checked(i, &r, openStored(b, s.file.key, &r, memory))
			}
			if err != nil {
				err = s.record(i, &r, nil)
			}
		}
		if err != nil {
			return false, err
		}
		if !yield(r) {
			return false, nil
		}
	}
	return true, nil
}

// readAhead makes the kernel read a mapping ahead of a scan. Its window doubles, so that
// a short scan does not read megabytes.
type readAhead struct{ window, until int64 }

const (
	minReadAhead = 64 << 10
	maxReadAhead = 2 << 20
)

// reach must be called before each record is read, with the record's end.
func (a *readAhead) reach(mapped []byte, end int64) {
	switch {
	case a.window == 0:
		a.until = end // no readahead for the first record
		a.window = minReadAhead
	case end > a.until:
		vfs.WillNeed(mapped, a.until, end+a.window)
		a.until = end + a.window/2
		a.window = min(2*a.window, maxReadAhead)
	}
}

// chunkBytes is the size of one read of a scan without a mapping.
const chunkBytes = 256 << 10

// chunkReader returns consecutive records from large reads.
type chunkReader struct {
	b   []byte
	off int64
}

// has reports whether the range [from, to) is already buffered, so that c.next does not have to read it.
func (c *chunkReader) has(from, to int64) bool {
	return c.b != nil && from >= c.off && to <= c.off+int64(len(c.b))
}

func (c *chunkReader) next(s *source, i int, from, to int64) ([]byte, error) {
	if !c.has(from, to) {
		n := max(to-from, min(chunkBytes, s.tailOff-from))
		c.b, c.off = slices.Grow(c.b[:0], int(n))[:n], from
		if err := s.readAt(c.b, from); err != nil {
			c.b = nil
			return nil, err
		}
	}
	return c.b[from-c.off : to-c.off : to-c.off], nil
}

// openMapped is openStored for mapped memory.
func openMapped(b []byte, key *encryption.FileKey, r *Record, memory []byte) error {
	return vfs.ReadMapped(func() error { return openStored(b, key, r, memory) })
}
