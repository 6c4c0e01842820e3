package etcdutl

import (
	"context"
	"fmt"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
)

// keyVariable is the environment variable that is used if --encryption-key is not set. The server reads it too,
// so both programs work in the same environment.
const keyVariable = "KEELSON_ENCRYPTION_KEY"

// keySource returns the value of --encryption-key or of keyVariable, or "" if neither is set.
func (u *utl) keySource() string {
	if u.encryptionKey != "" {
		return u.encryptionKey
	}
	return u.Getenv(keyVariable)
}

func (u *utl) keyringOptions(memberDir string) (keyring.Options, error) {
	sources, err := keyring.ParseSources(u.keySource())
	if err != nil {
		origin := "--encryption-key"
		if u.encryptionKey == "" {
			origin = keyVariable
		}
		return keyring.Options{}, fmt.Errorf("%s: %w", origin, err)
	}
	return keyring.Options{
		FS:         u.FS,
		Member:     memberDir,
		Sources:    sources,
		Clock:      u.Clock,
		Getenv:     u.Getenv,
		RunProgram: u.RunProgram,
		Logger:     u.logger(),
	}, nil
}

// unlock loads the data keys of a stopped member. If the member is encrypted and its key was not given, the
// error names the required key.
func (u *utl) unlock(ctx context.Context, p datadir.Dirs) error {
	o, err := u.keyringOptions(p.Member)
	if err == nil {
		u.keys, err = keyring.Unlock(ctx, o)
	}
	return err
}

// unlockIfGiven is like u.unlock, but for commands that also work without the key.
func (u *utl) unlockIfGiven(ctx context.Context, p datadir.Dirs) error {
	if u.keySource() == "" {
		return nil
	}
	return u.unlock(ctx, p)
}

// newKeys creates the keyring of a new member if a key was given, or opens the existing keyring. The empty
// argument is keyring.Options.Empty.
func (u *utl) newKeys(ctx context.Context, p datadir.Dirs, empty bool) (*encryption.Keys, error) {
	if u.keySource() == "" && u.Getenv("ETCD_ENCRYPTION_KEY") != "" {
		u.logger().Warn("ETCD_ENCRYPTION_KEY is ignored, so the new member is not encrypted; " +
			"set " + keyVariable + " or --encryption-key to encrypt it")
	}
	o, err := u.keyringOptions(p.Member)
	if err != nil {
		return nil, err
	}
	o.DataDirs, o.Empty = []string{p.Data, p.WAL}, empty
	ring, err := keyring.Open(ctx, o)
	return ring.Keys(), err
}

// files returns the file system for write-once files, which encrypts and decrypts them with the member's keys.
func (u *utl) files() vfs.FS { return encryption.FS{FS: u.FS, Keys: u.keys} }
