package revlog

import (
	"math"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// A range response that is sent in chunks first needs the location and length of its
// records, and later reads each one when it is sent:
//
//	Locator        position tables, then the first cache line of each record: its length
//	PayloadReader  touches a few dozen records ahead -> checksum -> the caller copies
//
// So each record is loaded from memory once, and copied from the cache right after its
// checksum was verified. The length is read before the checksum is verified, so a damaged length is
// only detected when the record is read.

// Location is the position of a record in a particular View. It is not valid in any other View.
type Location struct {
	segment uint32 // index in the sealed segments, or inActive
	record  uint32
}

const inActive = math.MaxUint32

// locate finds the record of rev.
func (v *View) locate(rev base.Revision) (p Location, ok bool) {
	src := &v.active
	p.segment = inActive
	if v.info.Records == 0 || rev.Less(v.info.First) {
		g := v.set.lowerBound(rev)
		if g == len(v.set.sealed) {
			return Location{}, false
		}
		src = &v.set.sealed[g].source
		p.segment = uint32(g)
	}
	i, ok := src.tab.find(rev)
	p.record = uint32(i)
	return p, ok
}

// resolve returns the record at a location.
func (v *View) resolve(p Location) recordRef {
	if p.segment == inActive {
		return recordRef{&v.active, int(p.record)}
	}
	return recordRef{&v.set.sealed[p.segment].source, int(p.record)}
}

// Locator finds the locations of records. Only one goroutine may use it.
type Locator struct {
	Locations []Location // found so far
	view      *View
	ahead     prefetch
}

// Locator returns a Locator for the view.
func (v *View) Locator() Locator { return Locator{view: v} }

// Find appends the locations of revs to Locations, in that order, and stores the
// lengths of their payloads in sizes, which must be as long as revs. After an error,
// Locations contains the locations that precede the record that failed.
func (l *Locator) Find(revs []base.Revision, sizes []int) error {
	var refs [aheadRecords]recordRef
	for len(revs) > 0 {
		some := revs[:min(len(revs), aheadRecords)]
		from := len(l.Locations)
		for _, rev := range some {
			p, ok := l.view.locate(rev)
			if !ok {
				break
			}
			refs[len(l.Locations)-from] = l.view.resolve(p)
			l.Locations = append(l.Locations, p)
		}
		found := refs[:len(l.Locations)-from]
		l.ahead.fetch(found)
		touch(found, lineBytes)
		if n, err := payloadSizes(found, sizes); err != nil {
			l.Locations = l.Locations[:from+n]
			return err
		}
		if len(found) < len(some) {
			return ErrNotFound
		}
		revs, sizes = revs[len(some):], sizes[len(some):]
	}
	return nil
}

// prefetch calls fetch for only some batches while the records keep turning out to be in the
// page cache, because each check is a system call that costs as much as copying a dozen records.
type prefetch struct{ skip, skipped int }

// maxSkipped is the maximum number of batches to skip after a cached batch. A batch counts as one extra
// batch for every skippedBytes in its first record.
const (
	maxSkipped   = 15
	skippedBytes = 2 << 10
)

func (f *prefetch) fetch(refs []recordRef) {
	if len(refs) == 0 {
		return
	}
	from, to := refs[0].src.extent(refs[0].i)
	f.skipped += 1 + int(to-from)/skippedBytes
	if f.skipped <= f.skip {
		return
	}
	f.skipped = 0
	if fetch(refs) {
		f.skip = min(2*f.skip+1, maxSkipped)
	} else {
		f.skip = 0
	}
}

// payloadSizes reads the payload lengths from the heads of records, and returns how many
// it has read. vfs.ReadMapped costs as much as reading one head, so one call covers all
// mapped records.
func payloadSizes(refs []recordRef, sizes []int) (n int, err error) {
	peek := func() error {
		for ; n < len(refs); n++ {
			b := refs[n].bytes()
			if b == nil {
				return nil
			}
			peek := peekRecord
			if refs[n].src.file.key != nil {
				peek = peekEncrypted
			}
			size, err := peek(b)
			if err != nil {
				return err
			}
			sizes[n] = size
		}
		return nil
	}
	for n < len(refs) {
		_ = vfs.ReadMapped(peek)
		if n < len(refs) { // this one is damaged, or not mapped
			var r Record
			if err := refs[n].src.record(refs[n].i, &r, nil); err != nil {
				return n, err
			}
			sizes[n] = len(r.KV)
			n++
		}
	}
	return n, nil
}

// bytes returns the record's bytes if the whole record is mapped, and nil otherwise.
func (s recordRef) bytes() []byte {
	from, to := s.src.extent(s.i)
	if data := s.mapped(); to <= int64(len(data)) {
		return data[from:to]
	}
	return nil
}

// repaired fetches a record through Options.Repair. Its length must match what Find reported.
func (s recordRef) repaired(r *Record, cause error) error {
	if err := s.src.repaired(s.i, r, cause); err != nil {
		return err
	}
	var said [1]int
	if _, err := payloadSizes([]recordRef{s}, said[:]); err != nil || said[0] != len(r.KV) {
		return cause
	}
	return nil
}

// PayloadReader returns the payloads of located records, in order. Only one goroutine
// may use it, and only while the View is referenced.
type PayloadReader struct {
	view      *View
	locations []Location
	next      int // index of the next location to read
	touched   int // index of the first location that has not been prefetched
	prefetch  prefetch
	memory    []byte // decryption buffer, reused for each record
}

// maxBufferBytes is the size of the largest decryption buffer that a PayloadReader reuses.
const maxBufferBytes = 64 << 10

// Read returns a reader for locations found in this view. It keeps the slice.
func (v *View) Read(locations []Location) PayloadReader {
	return PayloadReader{view: v, locations: locations}
}

// Len returns how many payloads are left.
func (r *PayloadReader) Len() int { return len(r.locations) - r.next }

// Next returns the payload and revision of the next record. The payload is valid until the
// next call. Next must not be called after the last record. After an error it returns the
// same error again.
func (r *PayloadReader) Next() (kv []byte, rev base.Revision, err error) {
	if r.next == r.touched {
		r.ahead()
	}
	s := r.view.resolve(r.locations[r.next])
	memory := slices.Grow(r.memory[:0], s.src.decrypts(s.i))
	if cap(memory) <= maxBufferBytes {
		r.memory = memory
	}
	var rec Record
	if err := s.src.stored(s.i, &rec, memory); err != nil {
		if err = s.repaired(&rec, err); err != nil {
			return nil, s.src.tab.rev(s.i), err
		}
	}
	r.next++
	return rec.KV, rec.Rev, nil
}

// ahead prefetches the next records.
func (r *PayloadReader) ahead() {
	var refs [aheadRecords]recordRef
	some := r.locations[r.next:min(len(r.locations), r.next+aheadRecords)]
	for k, p := range some {
		refs[k] = r.view.resolve(p)
	}
	r.prefetch.fetch(refs[:len(some)])
	touch(refs[:len(some)], touchBytes)
	r.touched += len(some)
}
