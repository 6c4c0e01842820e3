package etcdutl

import (
	"errors"
	"fmt"
	"io/fs"
	"path"

	"keelson/internal/state/mvcc"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
)

// verifySums verifies the checksums of an encrypted member without its key. It checks every segment, because
// the checkpoint that lists the current segments may itself be encrypted. The keys argument lists the keyring's
// entries, and keyErr is the error from reading the keyring.
func (u *utl) verifySums(p datadir.Dirs, keys []keyring.Entry, keyErr error) error {
	_, walErr := u.verifyWAL(p.WAL)
	err := errors.Join(keyErr, walErr, u.checkpointSums(p), u.revlogSums(p))
	if err != nil {
		return fmt.Errorf("the member's files are damaged:\n%w", err)
	}
	newest := keys[len(keys)-1]
	_, err = fmt.Fprintf(u.Stdout, "all checksums are valid; to also check that the files can be decrypted and are "+
		"consistent with each other, pass the key %q (%s) with --encryption-key\n", newest.Key, newest.Source)
	return err
}

func (u *utl) checkpointSums(p datadir.Dirs) error {
	indexes, err := checkpoint.List(u.FS, p.Checkpoints)
	for _, applied := range indexes {
		name := path.Join(p.Checkpoints, checkpoint.FileName(applied))
		wrong := u.fileSums(name, func() error {
			_, err := checkpoint.Read(u.files(), name)
			return err
		})
		err = errors.Join(err, wrong)
		if wrong == nil {
			fmt.Fprintf(u.Stdout, "checkpoint: applied %d\n", applied)
		}
	}
	wrong := u.fileSums(indexFile(p), func() error {
		_, err := mvcc.WalkIndexFile(u.files(), indexFile(p), func([]byte, []keyindex.Old, mvcc.Entry) error { return nil })
		return err
	})
	if wrong != nil && !errors.Is(wrong, fs.ErrNotExist) {
		fmt.Fprintf(u.Stdout, "index: damaged, will be rebuilt at the next startup: %v\n", wrong)
	}
	return err
}

// fileSums calls the given read function, and verifies the file's checksums if the file is encrypted.
func (u *utl) fileSums(name string, read func() error) error {
	err := read()
	if encryption.IsKeyError(err) {
		return encryption.Verify(u.FS, name)
	}
	return err
}

func (u *utl) revlogSums(p datadir.Dirs) error {
	names, err := u.FS.List(p.Member)
	for _, name := range names {
		if !revlog.IsDirName(name) {
			continue
		}
		s, wrong := revlog.Verify(u.FS, path.Join(p.Member, name))
		if wrong != nil {
			err = errors.Join(err, wrong)
			continue
		}
		fmt.Fprintf(u.Stdout, "%s: segments %d, records %d\n", name, s.Segments, s.Records)
		if s.Open != "" {
			fmt.Fprintf(u.Stdout, "%s: only the key shows whether this is damage or an unfinished write: %s\n", name, s.Open)
		}
	}
	return err
}
