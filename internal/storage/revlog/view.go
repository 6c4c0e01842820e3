package revlog

import (
	"fmt"
	"sync/atomic"

	"keelson/internal/base"
)

// View is the log as it was when it was published. It is immutable, and any goroutine may
// read it while it holds a reference. Results may alias mapped files: they are valid until
// the reference is released.
type View struct {
	log    *Log
	set    *segmentSet
	active source
	info   SegmentInfo // describes the active segment
	refs   atomic.Int64
}

// Publish returns a view of everything appended so far. The caller owns one reference.
// Only the applier may call Publish.
func (l *Log) Publish() *View {
	v := &View{log: l, active: l.app.source(), info: l.app.info(false)}
	v.refs.Store(1)
	l.report()
	l.mu.Lock()
	v.set = l.mu.set
	v.set.refs++
	l.mu.Unlock()
	return v
}

// report updates the sizes of the active segment for Stats and FreeSpace.
func (l *Log) report() {
	l.reported.bytes.Store(l.app.end())
	l.reported.records.Store(int64(len(l.app.tab.pos)))
	l.reported.free.Store(l.app.limit - l.app.end())
}

// TryRef takes a reference. It returns false if the last reference has already been released.
func (v *View) TryRef() bool {
	for {
		n := v.refs.Load()
		if n <= 0 {
			return false
		}
		if v.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Release drops a reference. After the last reference is dropped, files that only this view used are closed
// and may be deleted.
func (v *View) Release() {
	n := v.refs.Add(-1)
	if n > 0 {
		return
	}
	if n < 0 {
		panic("revlog: view released more often than referenced")
	}
	v.log.releaseSet(v.set)
}

// Get returns the payload of the record with the given revision. The error is ErrNotFound if the view
// has no such record, or a *CorruptError if the record is damaged.
func (v *View) Get(rev base.Revision) ([]byte, error) {
	var r Record
	if err := v.read(rev, &r); err != nil {
		return nil, err
	}
	return r.KV, nil
}

// Record returns the record of rev, like Get.
func (v *View) Record(rev base.Revision) (Record, error) {
	var r Record
	err := v.read(rev, &r)
	return r, err
}

// Stored returns the record of rev as AppendRecord encodes it. It returns an error for a damaged
// record even if Options.Repair is set.
func (v *View) Stored(rev base.Revision) ([]byte, error) {
	var r Record
	if err := v.Local().read(rev, &r); err != nil {
		return nil, err
	}
	return AppendRecord(make([]byte, 0, recordBound(&r.Meta, r.KV)), &r), nil
}

// Local reads a view without Options.Repair, so it never waits for other members.
type Local struct{ view *View }

// Local returns a reader that is valid as long as v.
func (v *View) Local() Local { return Local{v} }

// Get is like View.Get.
func (l Local) Get(rev base.Revision) ([]byte, error) {
	var r Record
	err := l.read(rev, &r)
	return r.KV, err
}

func (l Local) read(rev base.Revision, r *Record) error {
	src, i, ok := l.view.find(rev)
	if !ok {
		return ErrNotFound
	}
	return src.stored(i, r, nil)
}

// Scan is like View.Scan.
func (l Local) Scan(from, to base.Revision, yield func(r Record) bool) error {
	return l.view.scan(from, to, true, yield)
}

func (v *View) read(rev base.Revision, r *Record) error {
	src, i, ok := v.find(rev)
	if !ok {
		return ErrNotFound
	}
	return src.record(i, r, nil)
}

// find returns the segment that holds the record with the given revision, and the record's index in it.
func (v *View) find(rev base.Revision) (src *source, i int, ok bool) {
	p, ok := v.locate(rev)
	if !ok {
		return nil, 0, false
	}
	s := v.resolve(p)
	return s.src, s.i, true
}

// Scan yields the records with revisions in the range [from, to), in revision order, until yield
// returns false. A record is valid until yield returns. The results include dead records that have
// not been reclaimed yet.
func (v *View) Scan(from, to base.Revision, yield func(r Record) bool) error {
	return v.scan(from, to, false, yield)
}

func (v *View) scan(from, to base.Revision, local bool, yield func(r Record) bool) error {
	if !from.Less(to) {
		return nil
	}
	scan := func(src source) (more bool, err error) {
		src.local = local
		return src.scan(src.tab.lowerBound(from), to, yield)
	}
	for g := v.set.lowerBound(from); g < len(v.set.sealed); g++ {
		src := &v.set.sealed[g].source
		if !src.tab.first().Less(to) {
			return nil
		}
		if more, err := scan(*src); !more {
			return err
		}
	}
	_, err := scan(v.active)
	return err
}

// sources returns the segments in revision order.
func (v *View) sources() []*source {
	all := make([]*source, 0, len(v.set.sealed)+1)
	for _, g := range v.set.sealed {
		all = append(all, &g.source)
	}
	return append(all, &v.active)
}

// manifest returns the manifest of the view with the given dead records.
func (v *View) manifest(nextID uint64, dead []marks) Manifest {
	m := Manifest{NextID: nextID, Dir: manifestDir(v.log.opts.Dir), Segments: make([]SegmentInfo, 0, len(v.set.sealed)+1)}
	for _, g := range v.set.sealed {
		m.Segments = append(m.Segments, g.info)
	}
	m.Segments = append(m.Segments, v.info)
	for i, d := range dead {
		m.Segments[i].Dead = Dead{count: d.count, words: d.words}
	}
	if err := m.check(); err != nil {
		panic(fmt.Sprintf("revlog: the log is out of order: %v", err))
	}
	return m
}

// Size returns how many bytes the record of rev takes in its file. It reads only the position
// tables.
func (v *View) Size(rev base.Revision) (bytes int64, ok bool) {
	src, i, ok := v.find(rev)
	if !ok {
		return 0, false
	}
	from, to := src.extent(i)
	return to - from, true
}
