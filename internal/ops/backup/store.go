package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
)

// Store is an object store with slash-separated names. It is safe for concurrent use.
//
// The error for a missing object wraps fs.ErrNotExist. The error for a missing permission is a
// *PermissionError. The error for an entry that is not an object, such as a symbolic link, wraps vfs.ErrNotRegular.
type Store interface {
	// Put stores everything that r returns, and returns the length. It creates or replaces the
	// object only if the error is nil.
	Put(ctx context.Context, name string, r io.Reader) (bytes int64, err error)
	// Get returns the content of an object.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns the objects whose names start with prefix, sorted by name.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Delete deletes an object. Deleting a missing object is not an error.
	Delete(ctx context.Context, name string) error
	// String returns the address without secrets.
	String() string
}

// MaxObjects limits the result of Store.List, which fails if there are more. A week of backups has about a thousand.
const MaxObjects = 1 << 20

func tooManyObjects(s Store) error {
	return fmt.Errorf("%s has more than %d objects; give the backups a directory or prefix of their own", s, MaxObjects)
}

// Object is an entry in the result of Store.List.
type Object struct {
	Name  string
	Bytes int64
}

// PermissionError reports that the store rejected a request because the credentials do not permit it.
type PermissionError struct {
	Store      string // its address
	Permission string // for S3 the name of the action, "s3:PutObject"; for files "write", "read", "list" or "delete"
	Err        error
}

func (e *PermissionError) Error() string {
	return fmt.Sprintf("%s: the permission %s is missing: %v", e.Store, e.Permission, e.Err)
}

func (e *PermissionError) Unwrap() error { return e.Err }

// Outside holds the system dependencies of a store.
type Outside struct {
	FS    vfs.FS
	Clock clock.Clock
	// PartBytes is the part size of a multipart upload to S3, or 0 for 16 MiB. S3 accepts up to 10,000 parts. An
	// upload holds three parts in memory.
	PartBytes int64
}

// OpenStore returns the store of a URL. It does not connect yet. Its errors do not quote the URL,
// which may have credentials by mistake.
//
//	file:///DIRECTORY
//	s3://BUCKET/PREFIX?endpoint=...&region=...&path-style=true&ca-file=...&sse=...&sse-key-id=...&storage-class=...
func OpenStore(address string, o Outside) (Store, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, errors.New("backup URL: it must be s3://BUCKET/PREFIX or file:///PATH, without credentials")
	}
	switch u.Scheme {
	case "file":
		return newDirStore(u, o)
	case "s3":
		return newBucketStore(u, o)
	}
	return nil, errors.New("backup URL: it must start with file:/// or s3://")
}
