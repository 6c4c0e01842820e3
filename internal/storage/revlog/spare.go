package revlog

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"keelson/internal/base/vfs"
)

// spareRetry is how often SpaceOK retries after a full disk.
const spareRetry = time.Second

// The active segment and two spares are preallocated, so SpaceOK fails long before Append
// does. The server then rejects requests that grow the store, while deletes and compactions
// still have preallocated space. Reclaim may use one of the spares if there is no other space.
//
//	[ active: used | free ]   [ spare ] [ spare ]      SpaceOK
//	[ active: used | free ]   [ spare ]                ErrNoSpace; Append and Reclaim work
//	[ active: used | free ]                            ErrNoSpace; Append works
const spares = 2

// sizeShare sets the size of a new segment to 1/sizeShare of the log, clamped between
// Options.FirstBytes and SegmentBytes. This keeps the preallocated space proportional to the
// data, and makes a spare large enough for rewriting nearly any segment.
const sizeShare = 16

// segmentBytes returns the size of a new segment.
func (l *Log) segmentBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	total := l.reported.bytes.Load()
	if l.mu.set != nil { // nil during Create
		for _, g := range l.mu.set.sealed {
			total += g.info.Bytes
		}
	}
	return min(max(total/sizeShare, l.opts.FirstBytes), l.opts.SegmentBytes)
}

// SpaceOK returns an error that wraps vfs.ErrNoSpace while the next segments cannot be
// preallocated. It retries at most once a second. Right after the last spare was taken it
// may wait until the next spare is created.
func (l *Log) SpaceOK() error {
	if err := l.failed(); err != nil {
		return err
	}
	l.mu.Lock()
	have, err, tried := len(l.mu.spares), l.mu.spareErr, l.mu.spareTried
	l.mu.Unlock()
	switch {
	case err == nil && have > 0:
		return nil // the housekeeper creates the other spare
	case err == nil:
		// The last spare was just taken. Creating the next one shows whether there is space.
		return l.makeSpares()
	}
	if l.opts.Clock.Now().Sub(tried) < spareRetry || !l.spareMu.TryLock() {
		return err
	}
	defer l.spareMu.Unlock()
	return l.makeSparesLocked()
}

// FreeSpace returns how many bytes Append can write even if the disk is full: the rest of the
// active segment at the last Publish, and the spares. The second result reports whether creating a
// spare failed.
func (l *Log) FreeSpace() (bytes int64, full bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	bytes = l.reported.free.Load()
	for _, sf := range l.mu.spares {
		bytes += sf.capacity - firstRecord(sf.key)
	}
	return bytes, l.mu.spareErr != nil
}

// MakeSpares preallocates the next segments if there is space. Call it after space was
// freed.
func (l *Log) MakeSpares() {
	if err := l.makeSpares(); err != nil && errors.Is(err, vfs.ErrNoSpace) {
		l.opts.Logger.Warn("no space to preallocate the next segment", zapFile(l.opts.Dir), zapError(err))
	}
}

// GiveUpSpare deletes a spare, unless it is the last spare, and then calls the given function. No new spare
// is created until the function returns, so the function can claim the freed space.
func (l *Log) GiveUpSpare(take func()) error {
	l.spareMu.Lock()
	defer l.spareMu.Unlock()
	l.mu.Lock()
	have := len(l.mu.spares)
	l.mu.Unlock()
	if have < spares {
		return nil
	}
	sf := l.popSpare(0)
	if sf == nil { // the log was closed
		return nil
	}
	err := errors.Join(sf.close(), l.removeSegment(sf.id))
	take()
	return err
}

func (l *Log) makeSpares() error {
	l.spareMu.Lock()
	defer l.spareMu.Unlock()
	return l.makeSparesLocked()
}

// makeSparesLocked creates the missing spares. An error other than a full disk fails the
// log. The caller holds spareMu.
func (l *Log) makeSparesLocked() error {
	if err := l.renewSpares(); err != nil {
		return err
	}
	for {
		if err := l.failed(); err != nil {
			return err
		}
		l.mu.Lock()
		have := len(l.mu.spares)
		l.mu.Unlock()
		if have >= spares {
			return nil
		}
		sf, err := l.newFile(l.segmentBytes())
		if err != nil {
			err = fmt.Errorf("revlog: next segment: %w", err)
			if !errors.Is(err, vfs.ErrNoSpace) {
				return l.fail(err)
			}
		} else {
			l.mapActive(sf, sf.capacity)
		}
		l.mu.Lock()
		l.mu.spareErr, l.mu.spareTried = err, l.opts.Clock.Now()
		if err == nil {
			l.mu.spares = append(l.mu.spares, sf)
		}
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// renewSpares writes new headers to the spares whose data key is outdated. They have no records,
// and this takes no space. The caller holds spareMu.
func (l *Log) renewSpares() error {
	if l.opts.Keys == nil {
		return nil
	}
	l.mu.Lock()
	unused := slices.Clone(l.mu.spares)
	l.mu.Unlock()
	for _, sf := range unused {
		if !l.opts.Keys.Outdated(sf.key.Number()) {
			continue
		}
		header, key, err := l.newHeader(sf.id)
		if err == nil {
			_, err = sf.f.WriteAt(header, 0)
		}
		if err != nil {
			return l.fail(err)
		}
		l.mu.Lock()
		sf.key, sf.write.written = key, int64(len(header))
		l.mu.Unlock()
	}
	return nil
}

// takeSpare returns a spare for appending.
func (l *Log) takeSpare() (*segFile, error) {
	l.spareMu.Lock()
	defer l.spareMu.Unlock()
	if err := l.renewSpares(); err != nil {
		return nil, err
	}
	if sf := l.popSpare(0); sf != nil {
		return sf, nil
	}
	err := l.makeSparesLocked()
	if sf := l.popSpare(0); sf != nil {
		return sf, nil
	}
	return nil, err
}

// popSpare removes and returns the first spare with at least the given capacity, or nil if there is
// none.
func (l *Log) popSpare(size int64) *segFile {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.mu.spares, func(sf *segFile) bool { return sf.capacity >= size })
	if i < 0 {
		return nil
	}
	sf := l.mu.spares[i]
	l.mu.spares = slices.Delete(l.mu.spares, i, i+1)
	return sf
}

// rewriteFile creates the file for a rewrite of the given size. On a full disk it uses a spare, which
// may be larger than needed. The rewrite frees enough space for a new spare.
func (l *Log) rewriteFile(size int64) (*segFile, error) {
	sf, err := l.newFile(size)
	if !errors.Is(err, vfs.ErrNoSpace) {
		return sf, err
	}
	l.spareMu.Lock()
	defer l.spareMu.Unlock()
	if err := l.renewSpares(); err != nil {
		return nil, err
	}
	sf = l.popSpare(size)
	if sf == nil {
		return nil, err
	}
	l.mu.Lock()
	l.mu.spareErr, l.mu.spareTried = fmt.Errorf("revlog: next segment: %w", err), l.opts.Clock.Now()
	l.mu.Unlock()
	return sf, nil
}
