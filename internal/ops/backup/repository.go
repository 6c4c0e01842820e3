package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
)

// Repository gives access to the backups in a Store. It is safe for concurrent use.
//
// It remembers the headers of the log files that it has read, so reading a catalog again costs little more than a
// listing. It also remembers the objects that it has found damaged, and leaves them out of later catalogs.
type Repository struct {
	store Store
	key   *Key
	// signedOnly makes the catalog reject unsigned objects even without a key.
	signedOnly bool
	gate       heartbeatGate

	mu      sync.Mutex
	logs    map[Object]*Log
	damaged map[Object]error
}

// NewRepository returns a Repository. The key is a member key for writing, a restore key for restoring, or nil
// for plaintext backups. Any key, or none, is enough to read a catalog.
func NewRepository(s Store, key *Key) *Repository {
	return &Repository{
		store: s, key: key, gate: heartbeatGate{turn: make(chan struct{}, 1)},
		logs: map[Object]*Log{}, damaged: map[Object]error{},
	}
}

// ExpectSignatures makes the catalog report unsigned objects as problems, as it does with a key. It is for callers
// that have no key but know that the backups are signed. It must be called before the Repository is used.
func (r *Repository) ExpectSignatures() { r.signedOnly = true }

// String returns the URL of the store, without secrets.
func (r *Repository) String() string { return r.store.String() }

// DamagedError reports that an object is missing, is not authentic, or differs from what was stored.
type DamagedError struct {
	Name string // untrusted; Error escapes it
	Err  error
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s cannot be used: %v", safetext.Escape(e.Name), e.Err)
}

func (e *DamagedError) Unwrap() error { return e.Err }

var (
	errMissing    = errors.New("it is missing")
	errNotRegular = errors.New("it is not a regular file, or its path contains a symbolic link")
	errArchived   = errors.New("it is in an archive storage class; restore it from there, or delete it")
	errUnsigned   = errors.New("it is not signed, so it is either forged or was written without --backup-key")
)

// callerError marks an error that is not the fault of the object being read, such as a full local disk.
type callerError struct{ error }

func (e callerError) Unwrap() error { return e.error }

// fetch passes the content of an object to the read function. An error from that function becomes a *DamagedError,
// unless it is a callerError or the store itself has failed.
func (r *Repository) fetch(ctx context.Context, name string, read func(io.Reader) error) error {
	object, err := r.store.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return &DamagedError{name, errMissing}
	}
	if errors.Is(err, errArchived) {
		return &DamagedError{name, errArchived}
	}
	if errors.Is(err, vfs.ErrNotRegular) {
		return &DamagedError{name, errNotRegular}
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", safetext.Escape(name), err)
	}
	defer object.Close()
	in := &objectReader{ctx: ctx, r: object}
	err = read(in)
	if err == nil {
		return nil
	}
	if in.failed != nil {
		return fmt.Errorf("read %s: %w", safetext.Escape(name), in.failed)
	}
	if other, ok := errors.AsType[callerError](err); ok {
		return other.error
	}
	return &DamagedError{name, err}
}

// objectReader remembers an error from the store, so that it is not mistaken for damage.
type objectReader struct {
	ctx    context.Context
	r      io.Reader
	failed error
}

func (o *objectReader) Read(b []byte) (n int, err error) {
	err = context.Cause(o.ctx)
	if err == nil {
		n, err = o.r.Read(b)
	}
	if err != nil && err != io.EOF {
		o.failed = err
	}
	return n, err
}

// noteDamage records the result of reading an object in full, and returns err.
func (r *Repository) noteDamage(o Object, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	damage, ok := errors.AsType[*DamagedError](err)
	switch {
	case err == nil:
		delete(r.damaged, o)
	case ok && damage.Name == o.Name && damage.Err != errMissing:
		r.damaged[o] = damage.Err
	}
	return err
}

// getHeader reads an object that consists only of a header, and reports whether it is signed.
func (r *Repository) getHeader(ctx context.Context, name string, header any) (signed bool, err error) {
	err = r.fetch(ctx, name, func(in io.Reader) error {
		frames, err := newFrameReader(in, name, r.key, header)
		if err != nil {
			return err
		}
		signed = frames.signed
		if r.signedOnly && !signed {
			return errUnsigned
		}
		if err := frames.next(); err != nil {
			return err
		}
		return frames.end()
	})
	return signed, err
}

// putHeader stores an object that consists only of a header.
func (r *Repository) putHeader(ctx context.Context, name string, header any) error {
	var b bytes.Buffer
	frames := newFrameWriter(&b, name, r.key)
	if err := errors.Join(frames.writeJSON(frameHeader, header), frames.end()); err != nil {
		return err
	}
	_, err := r.store.Put(ctx, name, &b)
	return err
}

// errStopped is what the write function of an upload gets after the store has failed.
var errStopped = errors.New("the store stopped accepting data")

// upload stores the output of the write function and returns its length. If that fails, no object is created.
func (r *Repository) upload(ctx context.Context, name string, write func(io.Writer) error) (int64, error) {
	reader, writer := io.Pipe()
	done := make(chan error, 1)
	var size int64
	go func() {
		n, err := r.store.Put(ctx, name, reader)
		size = n
		_ = reader.CloseWithError(errStopped) // This unblocks the writer.
		done <- err
	}()
	err := write(writer)
	if err != nil {
		// Do not wrap err, because an io.EOF would make the truncated object look complete.
		_ = writer.CloseWithError(fmt.Errorf("%s was not written: %v", name, err))
	} else {
		_ = writer.Close()
	}
	failed := <-done
	if failed != nil && (err == nil || errors.Is(err, errStopped)) {
		err = failed
	}
	return size, err
}

// CheckAccess writes, reads, lists and deletes a small object, which is named after the member so that concurrent
// checks do not interfere. A missing permission is a *PermissionError.
func (r *Repository) CheckAccess(ctx context.Context, member base.MemberID) error {
	name := fmt.Sprintf("keelson-check-%016x", uint64(member))
	if err := r.putHeader(ctx, name, "written by a check of the permissions"); err != nil {
		return err
	}
	if _, err := r.getHeader(ctx, name, new(string)); err != nil {
		return err
	}
	listed, err := r.store.List(ctx, name)
	if err != nil {
		return err
	}
	if len(listed) == 0 {
		return fmt.Errorf("%s does not list an object that was just written", r)
	}
	return r.store.Delete(ctx, name)
}
