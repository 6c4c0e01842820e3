package restore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
	"keelson/internal/storage/etcddb"
)

// Snapshot is a verified snapshot in a temporary file. The file is encrypted with a key that exists only in memory,
// so it is unreadable after a crash.
type Snapshot struct {
	fs       vfs.FS
	name     string
	db       *etcddb.File // nil until the file has been opened, and after Close
	revision int64
}

const (
	// copyBytes is the number of bytes that Receive reads at a time.
	copyBytes = 1 << 20
	// Encryption adds a header, and less than one byte in overheadDivisor.
	overheadDivisor = 1000
	headerBytes     = 4 << 10
)

// Receive stores size bytes from r in the named temporary file, whose directory must exist. It checks that they are
// a complete snapshot that this release can read; damage is reported as an error that wraps etcddb.ErrFormat. After
// an error the file is removed. Canceling ctx does not interrupt a blocked Read.
func Receive(ctx context.Context, fsys vfs.FS, name string, r io.Reader, size int64) (*Snapshot, error) {
	if size <= etcddb.DigestBytes || !etcddb.HasDigest(size) {
		return nil, fmt.Errorf("%w: a snapshot with a digest cannot have %d bytes; "+
			"use a complete file from `etcdctl snapshot save`", etcddb.ErrFormat, size)
	}
	dir := path.Dir(name)
	free, err := fsys.FreeBytes(dir)
	if err != nil {
		return nil, err
	}
	if size > free-size/overheadDivisor-headerBytes {
		return nil, fmt.Errorf("%w: the snapshot has %d bytes, and %s has only %d bytes of free space",
			vfs.ErrNoSpace, size, dir, free)
	}
	s := &Snapshot{fs: backup.TemporaryFS(fsys), name: name}
	err = s.store(ctx, r, size)
	if err == nil {
		err = s.open(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// store copies the database to the file, and compares it with the digest that follows it.
func (s *Snapshot) store(ctx context.Context, r io.Reader, size int64) (err error) {
	f, err := s.fs.Create(s.name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	sum := sha256.New()
	buf := make([]byte, min(size, copyBytes))
	for off, end := int64(0), size-etcddb.DigestBytes; off < end; {
		b := buf[:min(int64(len(buf)), end-off)]
		if err := readFull(ctx, r, b); err != nil {
			return err
		}
		if _, err := f.WriteAt(b, off); err != nil {
			return err
		}
		sum.Write(b)
		off += int64(len(b))
	}
	want := buf[:etcddb.DigestBytes]
	if err := readFull(ctx, r, want); err != nil {
		return err
	}
	if got := sum.Sum(nil); !bytes.Equal(got, want) {
		return fmt.Errorf("%w: expected sha256 %x, got %x: the snapshot was changed after it was saved; use another one",
			etcddb.ErrFormat, want, got)
	}
	return nil
}

// readFull is like io.ReadFull, but checks ctx before each read, because a slow sender needs many of them.
func readFull(ctx context.Context, r io.Reader, b []byte) error {
	for len(b) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := r.Read(b)
		b = b[n:]
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil && len(b) > 0 {
			return fmt.Errorf("receive the snapshot: %w", err)
		}
	}
	return nil
}

// open reads the whole database once, so that a damaged one is rejected before anything depends on it.
func (s *Snapshot) open(ctx context.Context) (err error) {
	s.db, err = etcddb.Read(s.fs, s.name)
	if err != nil {
		return err
	}
	if err := s.db.CheckVersions(config.Version); err != nil {
		return err
	}
	s.revision, err = highestRevision(ctx, &s.db.Content)
	return err
}

// Revision returns the highest revision of the snapshot.
func (s *Snapshot) Revision() int64 { return s.revision }

// Close removes the file. It may be called again, but not while the snapshot is being restored.
func (s *Snapshot) Close() error {
	var closeErr error
	if s.db != nil {
		closeErr = s.db.Close()
		s.db = nil
	}
	err := s.fs.Remove(s.name)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(closeErr, err)
}

// FromSnapshot builds a member from a received snapshot, which stays open. When it returns nil, all files and
// directories in t.Dirs are durable.
func FromSnapshot(ctx context.Context, t Target, s *Snapshot) error {
	if s.db == nil {
		return fmt.Errorf("restore the snapshot: %w", fs.ErrClosed)
	}
	return t.buildAfter(ctx, &s.db.Content, s.revision)
}
