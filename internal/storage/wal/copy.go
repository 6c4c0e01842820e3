package wal

import (
	"context"
	"errors"
	"path"
	"slices"

	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
)

// copyBatchBytes is how much Copy collects for one write.
const copyBatchBytes = 1 << 20

// Copy copies the given segments from the source directory to opts.Dir and syncs them. For each segment it
// copies the first SegmentInfo.Bytes bytes, which must end on a record boundary. The source must not be
// encrypted. With opts.Keys, entry data is encrypted in the copy; otherwise the files are identical. The
// progress function is called with the number of bytes read.
func Copy(ctx context.Context, opts Options, from string, segments []SegmentInfo, progress func(bytes int)) error {
	w := &WAL{opts: opts.withDefaults()}
	s := &scanner{}
	for _, info := range segments {
		if err := w.copySegment(ctx, s, path.Join(from, info.Name), info, progress); err != nil {
			return err
		}
	}
	return w.opts.FS.SyncDir(w.opts.Dir)
}

func (w *WAL) copySegment(
	ctx context.Context,
	s *scanner,
	from string,
	info SegmentInfo,
	progress func(int),
) (err error) {
	in, err := w.opts.FS.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	if err := s.open(in); err != nil {
		return err
	}
	s.size = min(s.size, info.Bytes)
	out, err := w.opts.FS.Create(w.opts.path(info.Name))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	t := &w.tail
	t.seg, t.off, t.buf = newSegment(info.Seq, info.First, out.Name(), out), 0, t.buf[:0]
	for read, more := int64(0), true; more; {
		var f frame
		f, more, err = s.next()
		if bad := new(badFrame); errors.As(err, &bad) {
			return corrupt(from, s.off, "%s", bad.reason)
		}
		if err != nil {
			return err
		}
		if more {
			if err := w.copyRecord(f.record); err != nil {
				return recordError(from, f.off, err)
			}
		}
		if more && len(t.buf) < copyBatchBytes {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if _, err := out.WriteAt(t.buf, t.off); err != nil {
			return err
		}
		vfs.StartWriteback(out, t.off, int64(len(t.buf)))
		t.off += int64(len(t.buf))
		t.buf = t.buf[:0]
		progress(int(s.off - read))
		read = s.off
	}
	return out.Sync()
}

// copyRecord adds a record to the batch. If the copy is encrypted its checksums differ, because
// they cover the ciphertext.
func (w *WAL) copyRecord(rec record) error {
	t := &w.tail
	switch rec.kind {
	case KindCRC:
		if w.metadata == nil { // the first segment continues the checksum of a segment that is not copied
			t.sum = chain(rec.crc)
		}
		t.buf = appendRecord(t.buf, KindCRC, t.sum, nil, nil)
		return nil
	case KindMetadata:
		w.encodeLocked(rec.kind, nil, rec.data)
		w.metadata = slices.Clone(rec.data)
		key, info, err := w.opts.Keys.NewFile(w.metadata)
		if key != nil {
			t.seg.key = key
			w.encodeLocked(KindKey, info, nil)
		}
		return err
	case KindEntry:
		e, err := parseEntry(rec.data)
		if err != nil {
			return err
		}
		if t.seg.key != nil {
			w.encryptLocked(wire.AppendRaftEntryHead(t.head[:0], e.Message()), e.Data)
			return nil
		}
	case KindKey, KindEncryptedEntry:
		return errors.New("the log is encrypted already")
	}
	w.encodeLocked(rec.kind, nil, rec.data)
	return nil
}
