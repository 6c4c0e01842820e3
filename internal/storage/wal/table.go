package wal

import (
	"slices"
	"sort"

	"keelson/internal/base"
)

// location is the position of an entry in its segment. It has no pointer, so the
// garbage collector does not scan the table.
type location struct {
	off8 uint32 // offset of the frame in units of 8 bytes, which covers 32 GiB
	prev chain  // checksum before the entry, so that it can be verified alone
}

func newLocation(off int64, prev chain) location { return location{off8: uint32(off / 8), prev: prev} }

func (p location) offset() int64 { return int64(p.off8) * 8 }

// run is a sequence of entries in one segment. For a run r, entry r.first+i is at r.locations[i].
type run struct {
	seg       *segment
	first     base.Index
	locations []location
}

func (r *run) end() base.Index { return r.first + base.Index(len(r.locations)) }

// termRun gives the term of the entries from its first index up to the start of the next termRun.
type termRun struct {
	first base.Index
	term  base.Term
}

// table has the position and term of each entry. Overridden entries are not in it.
//
//	before | run | run      | run   |
//	       ^first()              ^last()
//
// Invariant: the runs follow each other without a gap, starting at index t.before+1. The first
// termRun begins at t.before if the term of that entry is known, and otherwise at t.before+1.
type table struct {
	before base.Index // the index before the first entry
	runs   []run
	terms  []termRun
}

// reset empties the table; the next entry is index+1. A zero term means unknown,
// except at index 0.
func (t *table) reset(index base.Index, term base.Term) {
	t.before = index
	t.runs = nil
	t.terms = t.terms[:0]
	if term != 0 || index == 0 {
		t.terms = append(t.terms, termRun{index, term})
	}
}

func (t *table) first() base.Index { return t.before + 1 }

func (t *table) last() base.Index {
	if len(t.runs) == 0 {
		return t.before
	}
	return t.runs[len(t.runs)-1].end() - 1
}

// term returns the term of entry i, which may be in the table or immediately precede it.
func (t *table) term(i base.Index) (base.Term, bool) {
	if i < t.before || i > t.last() {
		return 0, false
	}
	n := sort.Search(len(t.terms), func(k int) bool { return t.terms[k].first > i })
	if n == 0 {
		return 0, false
	}
	return t.terms[n-1].term, true
}

// add appends entry i. If the table already has entry i, that entry and all later entries are overridden. The
// caller has checked that i <= last()+1.
func (t *table) add(seg *segment, i base.Index, term base.Term, p location) {
	switch {
	case i <= t.before: // the whole table is overridden
		t.reset(i-1, 0)
	case i <= t.last():
		t.truncate(i)
	}
	if n := len(t.runs); n == 0 || t.runs[n-1].seg != seg {
		t.runs = append(t.runs, run{seg: seg, first: i})
	}
	r := &t.runs[len(t.runs)-1]
	r.locations = append(r.locations, p)
	if n := len(t.terms); n == 0 || t.terms[n-1].term != term {
		t.terms = append(t.terms, termRun{i, term})
	}
}

// truncate drops entry i and all after it; i is in the table.
func (t *table) truncate(i base.Index) {
	n := len(t.runs)
	for n > 0 && t.runs[n-1].first >= i {
		n--
	}
	t.runs = slices.Delete(t.runs, n, len(t.runs))
	if n > 0 {
		r := &t.runs[n-1]
		r.locations = r.locations[:i-r.first]
	}
	k := len(t.terms)
	for k > 0 && t.terms[k-1].first >= i {
		k--
	}
	t.terms = t.terms[:k]
}

// snapshot applies a snapshot record. If the log has that entry, nothing changes.
// Otherwise the snapshot came from a leader and replaces the log, as in raft's
// own restore. The result reports whether the log was replaced.
func (t *table) snapshot(index base.Index, term base.Term) (replaced bool) {
	if index < t.before {
		return false
	}
	known, ok := t.term(index)
	switch {
	case ok && known == term:
		return false
	case !ok && index == t.before: // the snapshot supplies the term that was unknown
		t.terms = slices.Insert(t.terms, 0, termRun{index, term})
		return false
	}
	t.reset(index, term)
	return true
}

// release drops the entries of segments before seq.
func (t *table) release(seq uint64) {
	n := 0
	for n < len(t.runs) && t.runs[n].seg.seq < seq {
		n++
	}
	if n == 0 {
		return
	}
	before := t.runs[n-1].end() - 1
	term, _ := t.term(before)
	k := sort.Search(len(t.terms), func(k int) bool { return t.terms[k].first > before })
	t.terms = slices.Insert(slices.Clone(t.terms[k:]), 0, termRun{before, term})
	t.runs = slices.Clone(t.runs[n:])
	t.before = before
}

// find returns the position in runs of the run that holds entry i.
func (t *table) find(i base.Index) int {
	return sort.Search(len(t.runs), func(k int) bool { return t.runs[k].end() > i })
}
