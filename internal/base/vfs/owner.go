package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// WithOwnerOf is for programs that run as root. It returns a file system in which new files and
// directories belong to the owner of the named file, or of its nearest existing parent, so that a service
// running as that user can use them. On Windows, or if the process is not root, it returns fsys.
func WithOwnerOf(fsys FS, name string) FS {
	if _, ok := fsys.(OS); !ok || os.Geteuid() != 0 {
		return fsys
	}
	name = filepath.FromSlash(name)
	st, err := os.Stat(name)
	for errors.Is(err, fs.ErrNotExist) && filepath.Dir(name) != name {
		name = filepath.Dir(name)
		st, err = os.Stat(name)
	}
	if err != nil {
		return fsys
	}
	return OS{ownerOf(st)}
}

// owner is a user and group ID. Uid 0 means that the owner is not changed.
type owner struct{ uid, gid int }

// create opens a file, creating it if needed. It sets the owner only on a new file, because an existing
// name may be a link to a file of another user. Some network file systems refuse to change the
// owner; the file then belongs to root.
func (o owner) create(name string, flag int) (*osFile, error) {
	if o.uid != 0 {
		f, err := openOS(name, flag|os.O_CREATE|os.O_EXCL)
		if err == nil {
			_ = f.f.Chown(o.uid, o.gid)
		}
		if !errors.Is(err, fs.ErrExist) {
			return f, err
		}
	}
	return openOS(name, flag|os.O_CREATE)
}

// mkdirAll creates directories and changes their owner.
func (o owner) mkdirAll(dir string) error {
	if _, err := os.Stat(dir); o.uid == 0 || !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(dir, dirMode)
	}
	if err := o.mkdirAll(filepath.Dir(dir)); err != nil {
		return err
	}
	err := os.Mkdir(dir, dirMode)
	if err == nil {
		_ = os.Lchown(dir, o.uid, o.gid)
	}
	return err
}
