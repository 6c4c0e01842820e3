package revlog

import (
	"slices"

	"keelson/internal/base"
)

// segment is a sealed segment.
type segment struct {
	source
	info SegmentInfo
	dead *deadSet // guarded by Log.mu
}

// segmentSet is the list of segments at a given moment: the sealed segments in revision order, followed
// by the active segment. It is immutable except for the refs field; a change installs a new set. A
// View references the set it was published with, which keeps the files open.
//
//	Log.mu.set --> [sealed 1][sealed 2][sealed 3] active
//	                            |  Reclaim          | rotate
//	older View --> [sealed 1][  old 2 ][sealed 3] active
type segmentSet struct {
	sealed []*segment
	lasts  []base.Revision // last revision of each sealed segment, adjacent in memory for lowerBound
	active *segFile
	refs   int // references held by the log and by views; guarded by Log.mu
}

// newSet returns a set with one reference and takes references on its files. The caller
// holds Log.mu, unless the log is not shared yet.
func newSet(sealed []*segment, active *segFile) *segmentSet {
	lasts := make([]base.Revision, len(sealed))
	for i, s := range sealed {
		s.file.refs++
		lasts[i] = s.info.Last
	}
	active.refs++
	return &segmentSet{sealed: sealed, lasts: lasts, active: active, refs: 1}
}

// installLocked replaces the current set.
func (l *Log) installLocked(sealed []*segment, active *segFile) {
	old := l.mu.set
	l.mu.set = newSet(sealed, active)
	l.dropSetLocked(old)
}

// dropSetLocked drops one reference to s. Files that are no longer in any set are added to l.mu.idle,
// where removeUnused finds them.
func (l *Log) dropSetLocked(s *segmentSet) {
	s.refs--
	if s.refs > 0 {
		return
	}
	drop := func(f *segFile) {
		f.refs--
		if f.refs == 0 {
			l.mu.idle = append(l.mu.idle, f)
		}
	}
	for _, g := range s.sealed {
		drop(g.file)
	}
	if s.active != nil { // nil only in a retired log
		drop(s.active)
	}
}

// lowerBound returns the index of the first sealed segment that may have revisions at or
// after r.
func (s *segmentSet) lowerBound(r base.Revision) int {
	lo, hi := 0, len(s.lasts)
	for lo < hi {
		if mid := int(uint(lo+hi) / 2); s.lasts[mid].Less(r) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// replaced returns the sealed segments, with the n segments starting at the given index replaced by the
// given segment. If that segment is nil, they are only removed.
func (s *segmentSet) replaced(from, n int, out *segment) []*segment {
	sealed := slices.Clone(s.sealed[:from])
	if out != nil {
		sealed = append(sealed, out)
	}
	return append(sealed, s.sealed[from+n:]...)
}
