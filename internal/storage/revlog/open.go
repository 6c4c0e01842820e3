package revlog

import (
	"errors"
	"fmt"
	"path"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Open opens the log as m describes it, with its dead records. Anything written or
// marked after m was captured is dropped. Positions come from the sidecars; the active
// segment is read and checked. A damaged or missing sidecar is rebuilt from its
// segment. A damaged segment is an error.
func Open(opts Options, m Manifest) (*Log, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	if own := manifestDir(opts.Dir); m.Dir != own {
		return nil, fmt.Errorf("revlog: the checkpoint is of the log in %s, not of that in %s", m.DirName(), opts.Dir)
	}
	l := newLog(opts)
	l.mu.nextID = m.NextID
	names, err := l.listDir()
	if err == nil {
		err = l.openFiles(m, names)
	}
	if err == nil {
		err = l.adoptDir(m, names)
	}
	if err == nil {
		err = l.openSegments(m)
	}
	if err != nil {
		var damage *CorruptError
		if errors.As(err, &damage) {
			err = fmt.Errorf("%w; %s", err, repairHint)
		}
		return nil, errors.Join(err, l.closeAll())
	}
	// Creating a spare detects whether the active segment may be mapped, so this comes
	// first.
	l.report()
	l.MakeSpares()
	l.mapActive(l.app.file, l.app.limit)
	l.run()
	if err := l.leaveOutdated(); err != nil {
		_ = l.fail(err)
		return nil, l.Close() // l.Close returns the error recorded above
	}
	l.wake() // writes the rebuilt sidecars
	return l, nil
}

// closeAll closes the files of an Open that failed.
func (l *Log) closeAll() error {
	var errs []error
	for _, sf := range l.mu.onDisk {
		if sf != nil {
			errs = append(errs, sf.close())
		}
	}
	return errors.Join(errs...)
}

// listDir creates the directory if it is missing, and returns the names in it.
func (l *Log) listDir() ([]string, error) {
	if err := l.opts.FS.MkdirAll(l.opts.Dir); err != nil {
		return nil, err
	}
	// The directory itself must be durable before any file in it can be.
	if !l.opts.NoSync {
		if err := l.opts.FS.SyncDir(path.Dir(l.opts.Dir)); err != nil {
			return nil, err
		}
	}
	return l.opts.FS.List(l.opts.Dir)
}

// openFiles opens the files of m in parallel and checks their headers. It changes nothing: the
// checkpoint or the keys may be the wrong ones.
func (l *Log) openFiles(m Manifest, names []string) error {
	for _, s := range m.Segments {
		if !slices.Contains(names, path.Base(segmentName(l.opts.Dir, s.ID))) {
			return &CorruptError{File: segmentName(l.opts.Dir, s.ID), Reason: "it is missing, and the checkpoint names it"}
		}
	}
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for _, info := range m.Segments {
		g.Go(func() error { return l.openFile(info) })
	}
	return g.Wait()
}

// adoptDir deletes the files that m does not need:
//
//	named by m                       kept
//	ID not below NextID              created after m was captured: deleted
//	named by Older                   needed by an older checkpoint: kept until Retain
//	any other segment                was a spare then: deleted, or left to Retain if
//	                                 Older is unknown
//	temporary file, sidecar of the active segment: deleted
func (l *Log) adoptDir(m Manifest, names []string) error {
	named := map[uint64]SegmentInfo{}
	for _, s := range m.Segments {
		named[s.ID] = s
		l.mu.retained[s.ID] = true
	}
	older := map[uint64]bool{}
	for _, o := range l.opts.Older {
		if o.Dir != manifestDir(l.opts.Dir) {
			continue
		}
		for _, s := range o.Segments {
			older[s.ID] = true
		}
	}
	for _, name := range names {
		id, suffix, ok := parseName(name)
		if !ok {
			continue
		}
		info, isNamed := named[id]
		stale := id >= m.NextID || suffix == sidecarSuffix && isNamed && !info.Sealed ||
			!isNamed && !older[id] && l.opts.Older != nil
		switch {
		case suffix == sidecarSuffix+tempSuffix,
			stale && (suffix == segmentSuffix || suffix == sidecarSuffix):
			if err := l.removeFile(path.Join(l.opts.Dir, name)); err != nil {
				return err
			}
		case !isNamed && (suffix == segmentSuffix || suffix == sidecarSuffix):
			l.mu.onDisk[id] = nil
			l.mu.retained[id] = true
		}
	}
	return nil
}

// openSegments reads the segments of m in parallel.
func (l *Log) openSegments(m Manifest) error {
	n := len(m.Segments) - 1
	sealed := make([]*segment, n)
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i, info := range m.Segments[:n] {
		g.Go(func() (err error) {
			sealed[i], err = l.openSealed(info)
			return err
		})
	}
	g.Go(func() error { return l.openActive(m.active()) })
	if err := g.Wait(); err != nil {
		return err
	}
	l.mu.set = newSet(sealed, l.app.file)
	if l.app.last.IsZero() && n > 0 {
		l.app.last = sealed[n-1].info.Last
	}
	return nil
}

// openFile opens the file of a segment and checks its length and header. The log owns
// the file, also after an error.
func (l *Log) openFile(info SegmentInfo) error {
	name := segmentName(l.opts.Dir, info.ID)
	f, err := l.opts.FS.OpenReadWrite(name)
	if err != nil {
		return fmt.Errorf("revlog: a segment of the checkpoint cannot be opened: %w", err)
	}
	sf := &segFile{id: info.ID, name: name, f: f, synced: info.Bytes, repair: l.opts.Repair}
	sf.write.turn, sf.write.written = make(turn, 1), info.Bytes
	size, err := f.Size()
	switch {
	case err != nil:
	case size < info.Bytes:
		err = &CorruptError{
			File:   name,
			Offset: size,
			Reason: fmt.Sprintf("the file ends here, the checkpoint says %d bytes", info.Bytes),
		}
	default:
		sf.key, err = readHeader(f, info.ID, l.opts.Keys)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.onDisk[info.ID] = sf
	return err
}

// opened returns a file that openFile has opened, and its size.
func (l *Log) opened(id uint64) (sf *segFile, size int64, err error) {
	l.mu.Lock()
	sf = l.mu.onDisk[id]
	l.mu.Unlock()
	size, err = sf.f.Size()
	return sf, size, err
}

// openSealed reads the sidecar of a sealed segment.
func (l *Log) openSealed(info SegmentInfo) (*segment, error) {
	sf, size, err := l.opened(info.ID)
	if err != nil {
		return nil, err
	}
	if size > info.Bytes { // the truncation had not reached the disk
		if err := sf.f.Truncate(info.Bytes); err != nil {
			return nil, err
		}
	}
	g := &segment{info: info}
	g.info.Dead = Dead{}
	g.source = source{file: sf, end: info.Bytes, tailOff: info.Bytes}
	g.tab, err = l.loadTable(info, sf.key)
	if err == nil {
		sf.finished = true
	} else {
		l.opts.Logger.Warn("sidecar is unusable and is made again from its segment",
			zapFile(sidecarName(l.opts.Dir, info.ID)), zapError(err))
		if g.tab, err = scanTable(sf, info); err != nil {
			return nil, err
		}
	}
	if err := g.source.checkEnd(); err != nil {
		return nil, err
	}
	g.dead = restoreDead(&g.source, info.Dead)
	l.mapFile(sf, info.Bytes)
	return g, nil
}

// checkEnd detects an old copy of a segment that was made before the segment was full:
// it has the same length, but ends in zeros. It reads only the last record.
func (s *source) checkEnd() error {
	from, _ := s.extent(len(s.tab.pos) - 1)
	var prefix [recordPrefixBytes]byte
	if err := s.readAt(prefix[:], from); err != nil {
		return err
	}
	if prefix == [recordPrefixBytes]byte{} {
		return &CorruptError{
			File:   s.file.name,
			Offset: from,
			Reason: "the last record was never written: it is an older copy of the file",
		}
	}
	return nil
}

// loadTable reads the position table from a sidecar.
func (l *Log) loadTable(info SegmentInfo, key *encryption.FileKey) (table, error) {
	side, err := readSidecar(l.opts.FS, l.opts.Dir, info, key)
	if err != nil {
		return table{}, err
	}
	tab, err := side.table()
	if err != nil {
		return table{}, err
	}
	return tab, matches(sidecarName(l.opts.Dir, info.ID), &tab, info)
}

// scanTable builds the position table from the segment and checks every record.
func scanTable(sf *segFile, info SegmentInfo) (table, error) {
	tab := table{pos: make([]position, 0, info.Records)}
	err := walkSegment(sf.f, sf.key, info.ID, info.Bytes, func(off int64, _ []byte, r *Record) error {
		if !tab.fits(r.Rev.Main) {
			return &CorruptError{File: sf.name, Offset: off, Reason: "revisions are too far apart"}
		}
		tab.add(r.Rev, off)
		return nil
	})
	if err != nil {
		return table{}, err
	}
	return tab, matches(sf.name, &tab, info)
}

// openActive reads the active segment, truncates it to its length in the checkpoint,
// and preallocates it again.
func (l *Log) openActive(info SegmentInfo) error {
	sf, size, err := l.opened(info.ID)
	if err != nil {
		return err
	}
	tab, err := scanTable(sf, info)
	if err != nil {
		return err
	}
	if err := sf.f.Truncate(info.Bytes); err != nil {
		return err
	}
	sf.synced = 0 // the truncation is not durable yet
	limit := max(size, l.opts.FirstBytes)
	if err := sf.f.Preallocate(limit); errors.Is(err, vfs.ErrNoSpace) {
		// The next Append will use a spare, if one can be created.
		l.opts.Logger.Warn("no space to preallocate the rest of the active segment", zapFile(sf.name), zapError(err))
		limit = info.Bytes
	} else if err != nil {
		return err
	}
	l.app = appender{file: sf, tab: tab, tailOff: info.Bytes, limit: limit, last: info.Last, gap: int(overhead(sf.key))}
	src := l.app.source()
	dead := restoreDead(&src, info.Dead)
	l.mu.Lock()
	l.mu.activeDead = dead
	l.mu.Unlock()
	return nil
}
