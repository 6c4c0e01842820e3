package scheduler

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/server/caller"
)

const (
	// maxReaders limits the calls that read the store for clients at the same time. Further calls wait.
	maxReaders = 16
	// These are the sizes of the messages in a stream.
	batchObjects = 1000
	chunkBytes   = 128 << 10
	// readerBytes is the memory of one call: a message while it is read, and again while it is encoded.
	readerBytes = 3 * chunkBytes
	// maxNameBytes is the longest name that S3 allows.
	maxNameBytes = 1024
)

var errBadName = errs.New(errs.InvalidArgument, "that is not the name of an object in a backup generation")

// admit checks the caller and waits for memory and for a turn to read the store. Unless it fails, the caller must
// call done.
func (m *Manager) admit(ctx context.Context) (done func(), err error) {
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	reserved, err := caller.Reserve(ctx, readerBytes)
	if err != nil {
		return nil, err
	}
	select {
	case m.readers <- struct{}{}:
		return func() {
			<-m.readers
			reserved.Close()
		}, nil
	case <-ctx.Done():
		reserved.Close()
		return nil, lifecycle.ContextError(lifecycle.Cause(ctx))
	}
}

// inGeneration reports whether a name stays inside the directory of a generation on every system. Clients may read
// nothing else, because the store's directory or bucket may also hold other data.
func inGeneration(name string) bool {
	dir, _, ok := strings.Cut(name, "/")
	_, err := base.ParseGenerationID(dir)
	return ok && err == nil && len(name) <= maxNameBytes && fs.ValidPath(name) && !strings.ContainsAny(name, "\\:\x00")
}

// storeError converts an error from the store to one for the client.
func storeError(err error) error {
	if _, ok := errors.AsType[*backup.PermissionError](err); ok {
		return errs.New(errs.PermissionDenied, err.Error())
	}
	return errs.New(errs.Unavailable, err.Error())
}

// BackupObjects implements rpc.Operations.
func (m *Manager) BackupObjects(
	ctx context.Context,
	r *keelsonv1.BackupObjectsRequest,
	send func(*keelsonv1.BackupObjectsResponse) error,
) error {
	done, err := m.admit(ctx)
	if err != nil {
		return err
	}
	defer done()
	// The store sees only a generation's directory, never the client's text.
	var listed string
	if dir, _, _ := strings.Cut(r.Prefix, "/"); inGeneration(dir + "/name") {
		listed = dir + "/"
	}
	objects, err := m.cfg.Store.List(ctx, listed)
	if err != nil {
		return storeError(err)
	}
	objects = slices.DeleteFunc(objects, func(o backup.Object) bool {
		return !strings.HasPrefix(o.Name, r.Prefix) || !inGeneration(o.Name)
	})
	for batch := range slices.Chunk(objects, batchObjects) {
		out := &keelsonv1.BackupObjectsResponse{}
		for _, o := range batch {
			out.Objects = append(out.Objects, &keelsonv1.BackupObject{Name: o.Name, Bytes: o.Bytes})
		}
		if err := send(out); err != nil {
			return err
		}
	}
	return nil
}

// BackupRead implements rpc.Operations.
func (m *Manager) BackupRead(
	ctx context.Context,
	r *keelsonv1.BackupReadRequest,
	send func(*keelsonv1.BackupReadResponse) error,
) error {
	done, err := m.admit(ctx)
	if err != nil {
		return err
	}
	defer done()
	if !inGeneration(r.Name) {
		return errBadName
	}
	object, err := m.cfg.Store.Get(ctx, r.Name)
	if errors.Is(err, fs.ErrNotExist) {
		return errs.New(errs.NotFound, "the backup repository has no such object")
	}
	if errors.Is(err, vfs.ErrNotRegular) {
		return errs.New(errs.DataLoss, "that entry in the backup repository is not a regular file")
	}
	if err != nil {
		return storeError(err)
	}
	defer object.Close()
	for {
		// A message must not change after it was sent, so each one gets its own buffer.
		data, err := io.ReadAll(io.LimitReader(object, chunkBytes))
		if err != nil {
			return storeError(err)
		}
		if len(data) == 0 {
			return nil
		}
		if err := send(&keelsonv1.BackupReadResponse{Data: data}); err != nil {
			return err
		}
	}
}
