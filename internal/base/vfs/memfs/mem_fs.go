package memfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"keelson/internal/base/vfs"
)

// Create implements FS. A new file requires one free page, so creating one fails on a full disk.
func (m *Mem) Create(name string) (vfs.File, error) {
	if err := m.enter(OpCreate, name); err != nil {
		return nil, err
	}
	defer m.mu.Unlock()
	n, err := m.createLocked(name)
	if err != nil {
		return nil, vfs.PathError("create", name, err)
	}
	m.used -= n.live.charged()
	n.truncate(0)
	return m.openLocked(n, name, true), nil
}

// createLocked returns an existing file or creates an empty one.
func (m *Mem) createLocked(name string) (*memNode, error) {
	dir, base, err := m.parentLocked(name)
	if err != nil {
		return nil, err
	}
	if n := dir.names[base]; n != nil {
		if n.isDir {
			return nil, errors.New("is a directory")
		}
		return n, nil
	}
	if err := m.checkSpaceLocked(name, 1); err != nil {
		return nil, err
	}
	n := newMemFile()
	m.setNamesLocked(nameChange{dir, base, n})
	return n, nil
}

// Open implements FS.
func (m *Mem) Open(name string) (vfs.File, error) { return m.open(name, false) }

// OpenReadWrite implements FS.
func (m *Mem) OpenReadWrite(name string) (vfs.File, error) { return m.open(name, true) }

func (m *Mem) open(name string, writable bool) (vfs.File, error) {
	if err := m.enter(OpOpen, name); err != nil {
		return nil, err
	}
	defer m.mu.Unlock()
	n, err := m.lookupLocked(name)
	if err == nil && n.isDir {
		err = errors.New("is a directory")
	}
	if err != nil {
		return nil, vfs.PathError("open", name, err)
	}
	return m.openLocked(n, name, writable), nil
}

func (m *Mem) openLocked(n *memNode, name string, writable bool) *memFile {
	n.opens++
	return &memFile{disk: m, node: n, name: name, writable: writable}
}

// Remove implements FS.
func (m *Mem) Remove(name string) error {
	if err := m.enter(OpRemove, name); err != nil {
		return err
	}
	defer m.mu.Unlock()
	dir, base, err := m.parentLocked(name)
	if err != nil {
		return vfs.PathError("remove", name, err)
	}
	n := dir.names[base]
	switch {
	case n == nil:
		return vfs.PathError("remove", name, fs.ErrNotExist)
	case n.isDir && n.volume != dir.volume:
		return vfs.PathError("remove", name, errBusy)
	case n.isDir && len(n.names) > 0:
		return vfs.PathError("remove", name, errors.New("directory not empty"))
	}
	m.setNamesLocked(nameChange{dir, base, nil})
	m.freeLocked(n)
	return nil
}

// RemoveAll implements FS. Each removed name is a separate change: a crash may leave any part of
// the tree.
func (m *Mem) RemoveAll(name string) error {
	if err := m.enter(OpRemove, name); err != nil {
		return err
	}
	defer m.mu.Unlock()
	dir, base, err := m.parentLocked(name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && dir.names[base] == nil {
		return nil
	}
	if err != nil {
		return vfs.PathError("remove", name, err)
	}
	if err := m.removeTreeLocked(dir, base); err != nil {
		return vfs.PathError("remove", name, err)
	}
	return nil
}

func (m *Mem) removeTreeLocked(dir *memNode, base string) error {
	n := dir.names[base]
	if n.isDir {
		for _, name := range n.sortedNames() {
			if err := m.removeTreeLocked(n, name); err != nil {
				return err
			}
		}
		if n.volume != dir.volume {
			return errBusy
		}
	}
	m.setNamesLocked(nameChange{dir, base, nil})
	m.freeLocked(n)
	return nil
}

// Rename implements FS.
func (m *Mem) Rename(oldName, newName string) error {
	if err := m.enter(OpRename, newName); err != nil {
		return err
	}
	defer m.mu.Unlock()
	if err := m.renameLocked(oldName, newName); err != nil {
		return vfs.PathError("rename", newName, fmt.Errorf("from %s: %w", oldName, err))
	}
	return nil
}

func (m *Mem) renameLocked(oldName, newName string) error {
	oldDir, oldBase, err := m.parentLocked(oldName)
	if err != nil {
		return err
	}
	newDir, newBase, err := m.parentLocked(newName)
	if err != nil {
		return err
	}
	n, target := oldDir.names[oldBase], newDir.names[newBase]
	switch {
	case n == nil:
		return fs.ErrNotExist
	case n == target:
		return nil
	case oldDir.volume != newDir.volume:
		return errCrossDevice
	case n.isDir && n.volume != oldDir.volume, target != nil && target.isDir && target.volume != newDir.volume:
		return errBusy
	case strings.HasPrefix(path.Clean("/"+newName)+"/", path.Clean("/"+oldName)+"/"):
		return fs.ErrInvalid // into its own directory
	case target != nil && (target.isDir != n.isDir || target.isDir && len(target.names) > 0):
		return fs.ErrExist
	}
	m.setNamesLocked(nameChange{oldDir, oldBase, nil}, nameChange{newDir, newBase, n})
	m.freeLocked(target)
	return nil
}

// MkdirAll implements FS.
func (m *Mem) MkdirAll(dir string) error {
	if err := m.enter(OpMkdir, dir); err != nil {
		return err
	}
	defer m.mu.Unlock()
	n := m.root
	for _, part := range splitName(dir) {
		if !n.isDir {
			return vfs.PathError("mkdir", dir, errors.New("not a directory"))
		}
		next := n.names[part]
		if next == nil {
			next = newMemDir()
			next.volume = n.volume
			m.setNamesLocked(nameChange{n, part, next})
		}
		n = next
	}
	if !n.isDir {
		return vfs.PathError("mkdir", dir, errors.New("not a directory"))
	}
	return nil
}

// List implements FS.
func (m *Mem) List(dir string) ([]string, error) {
	if err := m.enter(OpList, dir); err != nil {
		return nil, err
	}
	defer m.mu.Unlock()
	n, err := m.lookupLocked(dir)
	if err == nil && !n.isDir {
		err = errors.New("not a directory")
	}
	if err != nil {
		return nil, vfs.PathError("list", dir, err)
	}
	return n.sortedNames(), nil
}

// Stat implements FS.
func (m *Mem) Stat(name string) (vfs.Info, error) {
	if err := m.enter(OpStat, name); err != nil {
		return vfs.Info{}, err
	}
	defer m.mu.Unlock()
	n, err := m.lookupLocked(name)
	if err != nil {
		return vfs.Info{}, vfs.PathError("stat", name, err)
	}
	if n.isDir {
		return vfs.Info{IsDir: true, Mode: 0o700 | fs.ModeDir, Volume: n.volume}, nil
	}
	return vfs.Info{Size: n.live.size, Mode: 0o600}, nil
}

// SyncDir implements FS.
func (m *Mem) SyncDir(dir string) error {
	if err := m.enter(OpSyncDir, dir); err != nil {
		return err
	}
	defer m.mu.Unlock()
	n, err := m.lookupLocked(dir)
	if err == nil && !n.isDir {
		err = errors.New("not a directory")
	}
	if err != nil {
		return vfs.PathError("syncdir", dir, err)
	}
	m.commitNamesLocked(n)
	return nil
}

// Lock implements FS.
func (m *Mem) Lock(name string) (io.Closer, error) {
	if err := m.enter(OpLock, name); err != nil {
		return nil, err
	}
	defer m.mu.Unlock()
	n, err := m.createLocked(name)
	if err == nil && n.holder != nil {
		err = vfs.ErrLocked
	}
	if err != nil {
		return nil, vfs.PathError("lock", name, err)
	}
	f := m.openLocked(n, name, true)
	n.holder = f
	return f, nil
}

// unlimitedBytes is the free space of a disk without a quota.
const unlimitedBytes = 1 << 40

// FreeBytes implements FS.
func (m *Mem) FreeBytes(dir string) (int64, error) {
	if err := m.enter(OpFreeBytes, dir); err != nil {
		return 0, err
	}
	defer m.mu.Unlock()
	if _, err := m.lookupLocked(dir); err != nil {
		return 0, vfs.PathError("freebytes", dir, err)
	}
	if m.isFull != nil && m.isFull(dir) {
		return 0, nil
	}
	quota := m.quota
	if quota == 0 {
		quota = unlimitedBytes
	}
	return max(0, quota-m.used*pageBytes) / pageBytes * pageBytes, nil
}
