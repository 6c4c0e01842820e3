package revlog

import (
	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// A range reads records in key order, which is random order in the log. Most reads
// are cache misses. GetAll therefore looks up a few dozen records and touches their
// memory first, so that the CPU loads them in parallel, and decodes them
// afterwards. For random records of 100 bytes out of a million this takes 200 ns
// each instead of 410.

// aheadRecords is how many records are touched before the first one is decoded. A
// CPU runs 10 to 20 loads in parallel. With more records the first ones would
// leave the L1 cache before they are read.
const aheadRecords = 32

// touchBytes is how much of a record is touched, one cache line at a time. The
// hardware prefetcher loads the rest of a longer one.
const (
	touchBytes = 512
	lineBytes  = 64
)

// recordRef is record i of src.
type recordRef struct {
	src *source
	i   int
}

// GetAll appends the payloads of revs to dst, in that order. It is faster than calling Get for each
// revision. After an error, the result contains the payloads that precede the record that failed.
func (v *View) GetAll(dst [][]byte, revs []base.Revision) ([][]byte, error) {
	var (
		refs   [aheadRecords]recordRef
		r      Record
		memory []byte // for decrypted records
	)
	for len(revs) > 0 {
		some := revs[:min(len(revs), aheadRecords)]
		revs = revs[len(some):]
		for k, rev := range some {
			refs[k] = recordRef{}
			if src, i, ok := v.find(rev); ok {
				refs[k] = recordRef{src, i}
			}
		}
		fetch(refs[:len(some)])
		touch(refs[:len(some)], touchBytes)
		for k, s := range refs[:len(some)] {
			if s.src == nil {
				return dst, ErrNotFound
			}
			n := s.src.decrypts(s.i)
			if n > cap(memory) {
				memory = memoryFor(refs[k:len(some)])
			}
			if err := s.src.record(s.i, &r, memory[:0:n]); err != nil {
				return dst, err
			}
			memory = memory[n:n]
			dst = append(dst, r.KV)
		}
	}
	return dst, nil
}

// memoryFor returns a single buffer that is large enough to decrypt all the given records.
func memoryFor(refs []recordRef) []byte {
	n := 0
	for _, s := range refs {
		if s.src != nil {
			n += s.src.decrypts(s.i)
		}
	}
	return make([]byte, 0, n)
}

// mapped returns the mapping that contains the record, or nil if the record is in the tail or
// the file is not mapped.
func (s recordRef) mapped() []byte {
	if s.src == nil || int64(s.src.tab.pos[s.i].offset) >= s.src.tailOff {
		return nil
	}
	if mp := s.src.file.mapping.Load(); mp != nil {
		return mp.data
	}
	return nil
}

// fetch starts reading all the records from disk at once, unless the first record is in the page cache.
// Otherwise each page fault would wait for the disk in turn. Checking only the first record keeps the
// call cheap when everything is cached. fetch reports whether the first record was cached.
func fetch(refs []recordRef) (cached bool) {
	first := true
	for _, s := range refs {
		data := s.mapped()
		if data == nil {
			continue
		}
		from, to := s.src.extent(s.i)
		if first && vfs.Resident(data, (from+to)/2) { // a Locator has read its head
			return true
		}
		first = false
		vfs.WillNeed(data, from, to)
	}
	return first // nothing is mapped
}

// Prefetch reports whether the record of rev can be read without waiting for the disk. If not, it
// starts reading the record from disk. Prefetch makes a system call.
func (v *View) Prefetch(rev base.Revision) (cached bool) {
	src, i, ok := v.find(rev)
	return !ok || fetch([]recordRef{{src, i}})
}

// Await blocks until the record of rev is in the page cache. It waits in a system call, because a
// page fault would keep the Go scheduler from running other goroutines on this P.
func (v *View) Await(rev base.Revision) {
	if src, i, ok := v.find(rev); ok && !fetch([]recordRef{{src, i}}) {
		from, to := src.extent(i)
		_ = src.readAt(make([]byte, 1), (from+to)/2) // reading the record reports errors
	}
}

// touch reads the first bytes of each mapped record into the CPU cache. It
// ignores faults: decoding the record reports them with their position.
func touch(refs []recordRef, bytes int64) {
	_ = vfs.ReadMapped(func() error {
		var sum byte
		for _, s := range refs {
			data := s.mapped()
			if data == nil {
				continue
			}
			from, to := s.src.extent(s.i)
			for at, end := from, min(to, from+bytes, int64(len(data))); at < end; at += lineBytes {
				sum += data[at]
			}
		}
		touched(sum)
		return nil
	})
}

// touched keeps the compiler from removing the loads.
//
//go:noinline
func touched(byte) {}
