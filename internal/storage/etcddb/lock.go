package etcddb

import (
	"errors"
	"fmt"
	"io"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"keelson/internal/base/vfs"
)

// ErrBusy means that another process has the database open for writing.
var ErrBusy = errors.New("a running etcd has it open")

// Lock prevents etcd from opening a database until the returned Closer is closed. It takes a shared lock
// using bbolt, and waits at most timeout for the lock; a timeout of 0 means no limit. Lock writes nothing.
// The name is a path in the operating system's file system.
func Lock(name string, timeout time.Duration) (io.Closer, error) {
	// The probe comes first because it rejects a named pipe, on which bbolt would wait forever.
	probe, err := vfs.ProbeWriters(name)
	if err != nil {
		return nil, err
	}
	db, err := bolt.Open(name, 0o600, &bolt.Options{ReadOnly: true, Timeout: timeout})
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = ErrBusy
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), probe.Close())
	}
	return lock{db, probe}, nil
}

// Watcher is implemented by the result of Lock.
type Watcher interface {
	// Awaited reports whether another process has the database open for writing, as an etcd does while
	// it waits for the lock. It also works after a rename. It is false where the system cannot tell.
	Awaited() bool
}

type lock struct {
	db    *bolt.DB
	probe vfs.WriterProbe
}

func (l lock) Awaited() bool { return l.probe.HasWriter() }

func (l lock) Close() error { return errors.Join(l.probe.Close(), l.db.Close()) }
