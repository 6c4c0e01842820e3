package revlog

import (
	"math"
	"math/bits"
	"slices"

	"keelson/internal/base"
)

// marks is a set of records of one segment: a bitmap by index in the position
// table. The words of a copy never change.
type marks struct {
	words []uint64
	count int64
	bytes int64 // size of the marked records
}

func (m *marks) has(i int) bool {
	return i/64 < len(m.words) && m.words[i/64]&(1<<(i%64)) != 0
}

// since yields the records that are marked in m but not in the given earlier state.
func (m *marks) since(old *marks, yield func(i int)) {
	for w, word := range m.words {
		if w < len(old.words) {
			word &^= old.words[w]
		}
		for ; word != 0; word &= word - 1 {
			yield(w*64 + bits.TrailingZeros64(word))
		}
	}
}

// deadSet marks the dead records of one segment. Guarded by Log.mu.
type deadSet struct {
	marks
	// shared means that a snapshot uses the words, so the next mark copies them.
	// Capture therefore copies nothing.
	shared bool
}

// mark marks record i, which has size bytes. Marking it again has no effect.
func (d *deadSet) mark(i int, size int64) {
	if d.has(i) {
		return
	}
	if d.shared {
		d.words, d.shared = slices.Clone(d.words), false
	}
	if w := i / 64; w >= len(d.words) {
		d.words = append(d.words, make([]uint64, w+1-len(d.words))...)
	}
	d.words[i/64] |= 1 << (i % 64)
	d.count++
	d.bytes += size
}

// snapshot returns the current marks.
func (d *deadSet) snapshot() marks {
	d.shared = true
	return d.marks
}

// restoreDead builds the set of a segment from its manifest.
func restoreDead(src *source, dead Dead) *deadSet {
	records := len(src.tab.pos)
	d := &deadSet{}
	if dead.count == 0 {
		return d
	}
	d.words = make([]uint64, (records+63)/64)
	for from, to := range dead.runs(records) {
		setBits(d.words, from, to)
		first, _ := src.extent(from)
		_, end := src.extent(to - 1)
		d.bytes += end - first
	}
	d.count = dead.count
	return d
}

// setBits sets the bits in [from, to).
func setBits(words []uint64, from, to int) {
	for i := from; i < to; {
		n := min(64-i%64, to-i)
		words[i/64] |= (1<<n - 1) << (i % 64)
		i += n
	}
}

// MarkDead marks the record of rev as dead: the index no longer references it.
// Views can still read it until Reclaim has removed it. The next Capture includes
// the mark. A revision that the log does not have is ignored. Only the applier may call MarkDead.
func (l *Log) MarkDead(rev base.Revision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if src := l.app.source(); len(src.tab.pos) > 0 && !rev.Less(src.tab.first()) {
		markIn(&src, l.mu.activeDead, rev)
		return
	}
	set := l.mu.set
	if g := set.lowerBound(rev); g < len(set.sealed) {
		markIn(&set.sealed[g].source, set.sealed[g].dead, rev)
	}
}

func markIn(src *source, d *deadSet, rev base.Revision) {
	if i, ok := src.tab.find(rev); ok {
		from, to := src.extent(i)
		d.mark(i, to-from)
	}
}

// deadLocked returns the marks of v's segments, with the active segment last. The applier calls it right
// after Publish, so nothing was marked in between. If Reclaim has replaced a segment of v in the
// meantime, Reclaim has also copied the marks.
func (l *Log) deadLocked(v *View) []marks {
	all := make([]marks, 0, len(v.set.sealed)+1)
	for _, g := range v.set.sealed {
		all = append(all, g.dead.snapshot())
	}
	return append(all, l.mu.activeDead.snapshot())
}

// Live returns a function that reports whether the log held a live record for rev when Live was called. The
// function reads no files, and any goroutine may call it. Only the applier may call Live itself.
func (l *Log) Live() func(rev base.Revision) bool {
	v := l.Publish()
	defer v.Release() // the position tables are on the heap
	l.mu.Lock()
	dead := l.deadLocked(v)
	l.mu.Unlock()
	last, leading := leadingLive(v.sources(), dead)
	return func(rev base.Revision) bool {
		if age := uint64(last - rev.Main); age < uint64(len(leading)) && rev.Sub < int64(leading[age]) {
			return true
		}
		p, ok := v.locate(rev)
		if p.segment == inActive {
			p.segment = uint32(len(dead) - 1)
		}
		return ok && !dead[p.segment].has(int(p.record))
	}
}

// leadingLive counts the live records at the start of each main revision, up to 255. leading[i] is the count
// for revision last-i. A lookup in that slice costs one cache miss, whereas a lookup in the position tables
// costs several. Old revisions are left out, so that the slice takes at most four bytes per record.
func leadingLive(sources []*source, dead []marks) (last int64, leading []uint8) {
	var records int64
	for _, src := range sources {
		last, records = max(last, src.tab.last().Main), records+int64(len(src.tab.pos))
	}
	leading = make([]uint8, min(last, 4*records))
	for g, src := range sources {
		for i := range src.tab.pos {
			rev := src.tab.rev(i)
			age := last - rev.Main
			if age < int64(len(leading)) && rev.Sub == int64(leading[age]) && rev.Sub < math.MaxUint8 && !dead[g].has(i) {
				leading[age]++
			}
		}
	}
	return last, leading
}
