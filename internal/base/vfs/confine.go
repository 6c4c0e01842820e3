package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// confiner is a file system that can have symbolic links.
type confiner interface {
	confine(root string) FS
}

// Confine returns a view of fsys for a directory that others can write to. The view takes the same names as fsys.
// The root may be a symbolic link, but no link below it is followed: Stat describes the link, Remove and Rename
// act on it, and everything else fails with ErrNotRegular. Only regular files can be opened. Names outside the root
// are rejected, except by SyncDir.
func Confine(fsys FS, root string) FS {
	if c, ok := fsys.(confiner); ok {
		return c.confine(root)
	}
	return fsys
}

func (OS) confine(root string) FS { return confined{filepath.FromSlash(root)} }

// confined opens its root for each call, so that it notices when a share is mounted there.
type confined struct{ root string }

var errOutside = errors.New("the name is outside the permitted directory")

// relative returns a name relative to the root.
func (c confined) relative(name string) (string, error) {
	rel, err := filepath.Rel(c.root, filepath.FromSlash(name))
	if err != nil || !filepath.IsLocal(rel) {
		return "", errOutside
	}
	return rel, nil
}

// at checks the parents of a name, and passes the root and the relative name to the call function. If a parent
// becomes a link after the check, os.Root still keeps the call inside the root.
func (c confined) at(op, name string, call func(root *os.Root, rel string) error) error {
	rel, err := c.relative(name)
	if err != nil {
		return PathError(op, name, err)
	}
	root, err := os.OpenRoot(c.root)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := c.checkDirs(root, filepath.Dir(rel)); err != nil {
		return err
	}
	err = call(root, rel)
	//nolint:errorlint // Only an error that comes straight from os.Root has a path relative to the root.
	if p, ok := err.(*fs.PathError); ok && !filepath.IsAbs(p.Path) {
		return PathError(op, name, p.Err)
	}
	return wrapOS(err)
}

// checkDirs returns ErrNotRegular if an element of dir is not a directory. It leaves other errors to the operation
// that follows.
func (c confined) checkDirs(root *os.Root, dir string) error {
	at := ""
	for element := range strings.SplitSeq(dir, string(filepath.Separator)) {
		at = filepath.Join(at, element)
		st, err := root.Lstat(at)
		if err == nil && !st.IsDir() {
			return PathError("open directory", filepath.Join(c.root, at), ErrNotRegular)
		}
	}
	return nil
}

func (c confined) open(name string, flag int) (File, error) {
	var f *osFile
	err := c.at("open", name, func(root *os.Root, rel string) error {
		st, err := root.Lstat(rel)
		if err == nil && !st.Mode().IsRegular() {
			return PathError("open", name, ErrNotRegular)
		}
		f, err = openChecked(name, flag, func(flag int) (*os.File, error) { return root.OpenFile(rel, flag, fileMode) })
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// withDir opens a directory and passes it to the use function.
func (c confined) withDir(op, dir string, use func(*os.File) error) error {
	return c.at(op, dir, func(root *os.Root, rel string) error {
		if err := c.checkDirs(root, rel); err != nil {
			return err
		}
		d, err := root.OpenFile(rel, os.O_RDONLY|noWait, 0)
		if err != nil {
			return err
		}
		return errors.Join(use(d), d.Close())
	})
}

func (c confined) Create(name string) (File, error) {
	return c.open(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

func (c confined) Open(name string) (File, error) { return c.open(name, os.O_RDONLY) }

func (c confined) OpenReadWrite(name string) (File, error) { return c.open(name, os.O_RDWR) }

func (c confined) Remove(name string) error { return c.at("remove", name, (*os.Root).Remove) }

func (c confined) RemoveAll(name string) error { return c.at("remove", name, (*os.Root).RemoveAll) }

func (c confined) Rename(oldName, newName string) error {
	return c.at("rename", oldName, func(_ *os.Root, from string) error {
		return c.at("rename", newName, func(root *os.Root, to string) error { return root.Rename(from, to) })
	})
}

func (c confined) MkdirAll(dir string) error {
	return c.at("mkdir", dir, func(root *os.Root, rel string) error {
		if err := c.checkDirs(root, rel); err != nil {
			return err
		}
		return root.MkdirAll(rel, dirMode)
	})
}

func (c confined) List(dir string) (names []string, err error) {
	err = c.withDir("list", dir, func(d *os.File) error {
		names, err = d.Readdirnames(0)
		return err
	})
	slices.Sort(names)
	return names, err
}

func (c confined) Stat(name string) (info Info, err error) {
	err = c.at("stat", name, func(root *os.Root, rel string) error {
		st, err := root.Lstat(rel)
		if err == nil {
			info = infoOf(st)
		}
		return err
	})
	return info, err
}

func (c confined) SyncDir(dir string) error {
	if _, err := c.relative(dir); err != nil {
		return OS{}.SyncDir(dir) // SyncParents continues above the root.
	}
	return c.withDir("sync", dir, syncOpenDir)
}

func (c confined) Lock(name string) (io.Closer, error) {
	f, err := c.open(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := f.TryLock(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (c confined) FreeBytes(dir string) (int64, error) { return OS{}.FreeBytes(dir) }
