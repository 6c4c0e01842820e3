package revlog

import (
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// appender is the active segment. The applier owns all fields. Publish copies the
// slice headers, and the memory below their lengths never changes.
type appender struct {
	file *segFile
	tab  table
	// tail holds the records starting at file offset tailOff. A full buffer is replaced rather
	// than reused, because views and watch events may alias it.
	tail    []byte
	shared  *sharedTail // the same buffer, for views
	tailOff int64
	limit   int64         // preallocated length of the file
	last    base.Revision // the last revision in the whole log, not only in this segment

	// gap is the number of bytes that encryption adds to each record in the file. The tail leaves
	// that many bytes unused before each record, so that its offsets match the file's.
	gap int
	// encrypted holds the tail as it will be written, if the file is encrypted. newTail reuses the
	// buffer once all of it has been written. SyncTo reads the unwritten part; see flushTo.
	encrypted []byte
	// warned is set after the warning that an outdated segment stays in use.
	warned bool
	// expected is how many of the records that Expect has announced are still to come.
	expected int
}

// start makes the empty segment f the active one.
func (a *appender) start(f *segFile) {
	*a = appender{
		file:      f,
		tailOff:   firstRecord(f.key),
		limit:     f.capacity,
		last:      a.last,
		gap:       int(overhead(f.key)),
		encrypted: a.encrypted,
		expected:  a.expected,
	}
}

// end returns the length of the segment.
func (a *appender) end() int64 { return a.tailOff + int64(len(a.tail)) }

func (a *appender) source() source {
	return source{file: a.file, tab: a.tab, end: a.end(), tail: a.shared, tailOff: a.tailOff}
}

func (a *appender) info(sealed bool) SegmentInfo {
	return SegmentInfo{
		ID:      a.file.id,
		Bytes:   a.end(),
		Records: int64(len(a.tab.pos)),
		Sealed:  sealed,
		First:   a.tab.first(),
		Last:    a.tab.last(),
	}
}

// Append adds a record. m.Rev must be higher than all previous revisions. Append
// retains neither m nor kv. It returns the log's own heap copy of kv, which never
// changes and stays valid while it is referenced. The record is visible to views
// published later, and durable after SyncTo.
//
// After any error but ErrTooLarge the log has failed, because a transaction cannot
// be applied in part.
func (l *Log) Append(m *Meta, kv []byte) (stored []byte, err error) {
	if err := l.failed(); err != nil {
		return nil, err
	}
	a := &l.app
	if !a.last.Less(m.Rev) || !ValidRevision(m.Rev) {
		panic(fmt.Sprintf("revlog: revision %v appended after %v", m.Rev, a.last))
	}
	bound := recordBound(m, kv)
	if int64(len(m.Key))+int64(len(kv)) > MaxRecordBytes {
		return nil, ErrTooLarge
	}
	if l.opts.Keys != nil {
		if err := l.leaveOutdated(); err != nil {
			return nil, l.fail(err)
		}
	}
	if a.end()+int64(a.gap)+bound > a.limit || !a.tab.fits(m.Rev.Main) {
		if err := l.ensureSpace(bound); err != nil {
			return nil, l.fail(err)
		}
	}
	if need := int64(a.gap) + bound; int64(cap(a.tail)-len(a.tail)) < need {
		if err := l.newTail(need); err != nil {
			return nil, l.fail(err)
		}
	}
	if a.expected > 0 {
		if len(a.tab.pos) == cap(a.tab.pos) {
			fit := (a.limit - a.end()) / int64(a.gap+minRecordBytes+len(kv))
			a.tab.pos = slices.Grow(a.tab.pos, min(a.expected, int(fit)))
		}
		a.expected--
	}
	a.tab.add(m.Rev, a.end())
	from := len(a.tail)
	tail, at := sealRecord(a.tail[:from+a.gap], m, kv)
	if a.gap > 0 {
		encryptRecord(a.encrypted[from:from], a.file.key, tail[from+a.gap:], len(tail)-at)
	}
	a.tail, a.last = tail, m.Rev
	return tail[at:len(tail):len(tail)], nil
}

// Expect announces that n records of about the same size will follow, so that each segment's position table
// only has to grow once for them. Only the applier may call Expect.
func (l *Log) Expect(n int) { l.app.expected = n }

// ensureSpace makes sure that a record of the given maximum size fits into the active segment. A
// record larger than a segment gets a larger segment for itself.
func (l *Log) ensureSpace(bound int64) error {
	if len(l.app.tab.pos) > 0 {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	a := &l.app
	need := a.end() + int64(a.gap) + bound
	if need <= a.limit {
		return nil
	}
	if err := a.file.f.Preallocate(need); err != nil {
		return err
	}
	a.limit = need
	// The old mapping is too short for this record. An empty segment has no
	// flushed record, so no view reads the mapping.
	if mp := a.file.mapping.Swap(nil); mp != nil {
		if err := mp.unmap(); err != nil {
			return err
		}
	}
	l.mapActive(a.file, need)
	return nil
}

// newTail writes out the tail buffer and starts a new buffer that can hold the given number of bytes.
func (l *Log) newTail(need int64) error {
	a := &l.app
	if err := l.flush(); err != nil {
		return err
	}
	// No more than the rest of the segment can follow.
	size := max(need, min(int64(l.opts.TailBytes), a.limit-a.end()))
	a.tailOff = a.end()
	a.tail = make([]byte, 0, size)
	a.shared.withdraw()
	a.shared = share(a.tail)
	if have := int64(len(a.encrypted)); a.gap > 0 && (have < size || have > max(size, int64(l.opts.TailBytes))) {
		a.encrypted = make([]byte, size)
	}
	return nil
}

// flush writes the tail into the page cache.
func (l *Log) flush() error {
	src := l.app.source()
	return l.flushTo(&src, src.end)
}

// LeaveOutdated seals the active segment if its data key is outdated, so that Reclaim can rewrite
// it. The next Append would do that, too.
func (l *Log) LeaveOutdated() error {
	if err := l.failed(); err != nil {
		return err
	}
	if err := l.leaveOutdated(); err != nil {
		return l.fail(err)
	}
	return nil
}

// leaveOutdated switches to a new segment if the active segment's data key is outdated. If the
// disk is full, it keeps using the active segment.
func (l *Log) leaveOutdated() error {
	if !l.opts.Keys.Outdated(l.app.file.key.Number()) {
		return nil
	}
	switch err := l.SpaceOK(); {
	case err == nil:
		return l.rotate()
	case !errors.Is(err, vfs.ErrNoSpace):
		return err
	case !l.app.warned:
		l.app.warned = true
		l.opts.Logger.Warn(
			"no space for a segment under the current data key; appending to the old segment until space is freed",
			zapFile(l.app.file.name),
			zap.Uint32("data-key", l.app.file.key.Number()),
			zapError(err),
		)
	}
	return nil
}

// Rotate seals the active segment so that Reclaim can rewrite it, which is the first
// step of a defragmentation. An empty segment is not sealed, but it is replaced if its
// data key is outdated. If there is no space for another segment, Rotate returns
// vfs.ErrNoSpace and changes nothing.
func (l *Log) Rotate() error {
	if err := l.failed(); err != nil {
		return err
	}
	if len(l.app.tab.pos) == 0 && !l.opts.Keys.Outdated(l.app.file.key.Number()) {
		return nil
	}
	if err := l.SpaceOK(); err != nil {
		return err
	}
	if err := l.rotate(); err != nil {
		return l.fail(err)
	}
	return nil
}

// rotate seals the active segment and switches to a spare. The housekeeper later
// truncates and syncs the sealed segment and writes its sidecar. An empty segment is
// dropped from the log instead.
func (l *Log) rotate() error {
	next, err := l.takeSpare()
	if err != nil {
		return err
	}
	if err := l.flush(); err != nil {
		return err
	}
	a := &l.app
	l.mu.Lock()
	sealed := l.mu.set.sealed
	if len(a.tab.pos) > 0 {
		g := &segment{info: a.info(true), dead: l.mu.activeDead}
		g.source = source{file: a.file, tab: a.tab, end: a.end(), tailOff: a.end()}
		sealed = append(sealed[:len(sealed):len(sealed)], g)
	}
	l.mu.activeDead = &deadSet{}
	l.mu.onDisk[next.id] = next
	l.installLocked(sealed, next)
	l.mu.Unlock()

	a.shared.withdraw()
	a.start(next)
	l.report()
	l.wake()
	return nil
}
