package revlog

import (
	"errors"
	"io/fs"
	"slices"

	"keelson/internal/base/clock"
)

// recordReader reads the records of one sealed segment from its file, in order.
type recordReader struct {
	src    *source
	chunk  chunkReader
	memory []byte // the current record, decrypted
	// limiter is called before each read of the file, with the number of bytes to be read.
	limiter func(bytes int)
	yielder clock.Yielder
}

// read returns record i in plaintext. raw and r are valid until the next call.
func (c *recordReader) read(i int, r *Record) (raw []byte, err error) {
	s := c.src
	from, to := s.extent(i)
	if !c.chunk.has(from, to) {
		c.yielder.Yield()
		c.limiter(int(max(to-from, min(chunkBytes, s.end-from))))
	}
	if raw, err = c.chunk.next(s, i, from, to); err != nil {
		return nil, err
	}
	if s.file.key != nil {
		if raw, err = decryptRecord(c.memory[:0], s.file.key, raw); err == nil {
			c.memory = raw
		}
	}
	if err == nil {
		err = openRecord(raw, r)
	}
	return raw, s.checked(i, r, err)
}

// whole is like the read method, but fetches a damaged record through Options.Repair.
func (c *recordReader) whole(i int, r *Record) (raw []byte, err error) {
	if raw, err = c.read(i, r); err == nil {
		return raw, nil
	}
	if err := c.src.repaired(i, r, err); err != nil {
		return nil, err
	}
	return AppendRecord(make([]byte, 0, recordBound(&r.Meta, r.KV)), r), nil
}

// Sealed returns the names of the sealed segments, oldest file first.
func (l *Log) Sealed() []string {
	if l.failed() != nil {
		return nil
	}
	set := l.acquireSet()
	defer l.releaseSet(set)
	names := make([]string, len(set.sealed))
	for i, g := range set.sealed {
		names[i] = g.file.name
	}
	slices.Sort(names)
	return names
}

// Check reads a sealed segment and its sidecar and verifies every byte. It returns a *CorruptError
// for the first corruption that it finds, or an I/O error. It returns nil if the segment is no longer
// part of the log. limiter is called with the number of bytes before each read, and may block.
func (l *Log) Check(name string, limiter func(bytes int)) error {
	if l.failed() != nil {
		return nil
	}
	set := l.acquireSet()
	defer l.releaseSet(set)
	at := slices.IndexFunc(set.sealed, func(g *segment) bool { return g.file.name == name })
	if at < 0 {
		return nil
	}
	g := set.sealed[at]
	head := make([]byte, firstRecord(g.file.key))
	if err := g.readAt(head, 0); err != nil {
		return err
	}
	if why := checkHeader(head, g.info.ID); why != "" {
		return &CorruptError{File: name, Reason: why}
	}
	c, r := recordReader{src: &g.source, limiter: limiter}, Record{}
	for i := range g.tab.pos {
		if _, err := c.read(i, &r); err != nil {
			return err
		}
	}
	side := sidecarName(l.opts.Dir, g.info.ID)
	info, err := l.opts.FS.Stat(side)
	if err == nil {
		limiter(int(info.Size))
		_, err = readSidecar(l.opts.FS, l.opts.Dir, g.info, g.file.key)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // not written yet
		return nil
	case err != nil:
		return &CorruptError{File: side, Reason: err.Error()}
	}
	return nil
}
