package etcdutl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"

	"github.com/spf13/cobra"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
)

// These are the names of the key files unless the command line gives others.
const (
	memberKeyName  = "backup-member.key"
	restoreKeyName = "backup-restore.key"
)

func backupKeygenCommand(u *utl) *cobra.Command {
	var rotate keyPath
	cmd := &cobra.Command{
		Use:   "keygen [<directory> | <member key> <restore key>]",
		Short: "Creates the keys that encrypt and sign backups",
		Long: `Writes a member key, which encrypts and signs backups, and a restore key, which
decrypts them. Unless you name both files, they are ` + memberKeyName + ` and
` + restoreKeyName + ` in the given or current directory. Existing files are never
overwritten.`,
		Args: cobra.MaximumNArgs(2),
		RunE: u.interruptible(func(_ context.Context, args []string) error { return u.backupKeygen(args, rotate) }),
	}
	cmd.Flags().Var(&rotate, "rotate", "Path to the restore key that is in use; the new keys also read its backups")
	return cmd
}

func (u *utl) backupKeygen(args []string, rotate keyPath) error {
	var previous *backup.Key
	var err error
	if rotate != "" {
		previous, err = backup.ReadRestoreKey(u.FS, string(rotate))
		if err != nil {
			return err
		}
	}
	member, restore, err := backup.GenerateKeys(previous)
	if err != nil {
		return err
	}
	memberFile, restoreFile := memberKeyName, restoreKeyName
	switch len(args) {
	case 1:
		dir := filepath.ToSlash(args[0])
		memberFile, restoreFile = path.Join(dir, memberKeyName), path.Join(dir, restoreKeyName)
		if err := u.FS.MkdirAll(dir); err != nil {
			return err
		}
	case 2:
		memberFile, restoreFile = filepath.ToSlash(args[0]), filepath.ToSlash(args[1])
	}

	// The restore key comes first, because a member key without it would write backups that nobody can read.
	if err := u.writeKeyFile(restoreFile, restore); err != nil {
		return err
	}
	if err := u.writeKeyFile(memberFile, member); err != nil {
		return errors.Join(err, u.FS.Remove(restoreFile))
	}
	text := fmt.Sprintf(`Member key:   %s
  Copy it to every member, and pass it with --backup-key. It cannot decrypt backups.
Restore key:  %s
  Keep it away from the members and the backups, and pass it with --identity to restore.
  Without it, the backups cannot be restored.
`, memberFile, restoreFile)
	if previous != nil {
		text += "The new restore key also reads the existing backups, so it replaces the old one.\n"
	}
	_, err = fmt.Fprint(u.Stdout, text)
	return err
}

// writeKeyFile creates a file with mode 0600. It fails if the file exists.
func (u *utl) writeKeyFile(name string, content []byte) error {
	switch _, err := u.FS.Stat(name); {
	case err == nil:
		return fmt.Errorf("%s exists, and backups may depend on it; choose another directory or other names", name)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	f, err := u.FS.Create(name + "." + rand.Text())
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, 0)
	return vfs.Replace(u.FS, f, name, err)
}
