package etcdutl

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
)

// checkTarget checks that `backup restore` may use the directories. Unlike `snapshot restore`, which follows etcd,
// it accepts the root of a new file system, and the files of a member that was stopped before it had any data.
func (u *utl) checkTarget(p datadir.Dirs) error {
	if err := u.checkNotRunning(p); err != nil {
		return err
	}
	for _, dir := range []struct {
		name     string
		harmless []string
	}{
		{p.Data, []string{"lost+found", "member", "member" + restoringSuffix}},
		{p.Member, []string{"LOCK", keyring.FileName, path.Base(p.Checkpoints)}},
		{p.Checkpoints, nil},
	} {
		names, err := u.FS.List(dir.name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the data directory cannot be used: %w", err)
		}
		if slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(dir.harmless, name) }) {
			return fmt.Errorf("%s is not empty, and a restore never overwrites data; "+
				"move its contents elsewhere, or choose another --data-dir", p.Data)
		}
	}
	if _, err := u.FS.Stat(p.WAL); err == nil {
		return fmt.Errorf("%s exists, and a restore never overwrites data; move it away, or choose another --wal-dir", p.WAL)
	}
	return nil
}

// checkNotRunning fails if a member holds the lock of the directory. It does not create the lock file.
func (u *utl) checkNotRunning(p datadir.Dirs) error {
	name := path.Join(p.Member, "LOCK")
	if _, err := u.FS.Stat(name); err != nil {
		return nil // The caller reports a directory that cannot be read.
	}
	lock, err := u.FS.Lock(name)
	if errors.Is(err, vfs.ErrLocked) {
		return fmt.Errorf("a member is using %s; "+
			"stop it, repeat this command, and then start it again", p.Data)
	}
	if err != nil {
		return err
	}
	return lock.Close()
}

// clearTarget removes the files of a member without data and of a killed restore. It checks the directories again,
// because a member may have started while the repository was being read.
func (u *utl) clearTarget(p datadir.Dirs) error {
	if err := u.checkTarget(p); err != nil {
		return err
	}
	building := p.WithSuffix(restoringSuffix)
	return errors.Join(u.FS.RemoveAll(building.Member), u.FS.RemoveAll(building.WAL), u.FS.RemoveAll(p.Member))
}

// checkWritable checks that files can be created in a directory, or in its nearest parent if it does not exist.
func (u *utl) checkWritable(dir string) error {
	name := path.Join(dir, "etcdutl-"+rand.Text())
	f, err := u.FS.Create(name)
	switch {
	case errors.Is(err, fs.ErrNotExist) && path.Dir(dir) != dir:
		return u.checkWritable(path.Dir(dir))
	case err != nil:
		return fmt.Errorf("%s is not writable: %w", dir, err)
	}
	return errors.Join(f.Close(), u.FS.Remove(name))
}
