package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"

	"keelson/internal/base/vfs"
)

// tmpName is the file that Write writes before renaming it. Load ignores it. The name is fixed so
// that repeated crashes cannot leave several temporary files behind.
const tmpName = "next" + suffix + ".tmp"

// Write writes a checkpoint, makes it durable and returns its base name. The order of the steps
// matters: the content is durable before the rename, and the name is durable before the caller
// deletes what the checkpoint replaces.
//
// Until the rename an error leaves the directory unchanged, so the caller may retry after
// vfs.ErrNoSpace. It must not retry after a failed sync.
func Write(fsys vfs.FS, dir string, c *Checkpoint) (name string, err error) {
	data, err := c.Encode()
	if err != nil {
		return "", err
	}
	// Reuse the file if Reserve created it, because it may hold the last free space on the disk.
	f, err := openTmp(fsys, dir+"/"+tmpName)
	if err != nil {
		return "", fmt.Errorf("checkpoint: %w", err)
	}
	if _, err = f.WriteAt(data, 0); err == nil {
		// Remove the reserved space, or the rest of a failed attempt.
		err = f.Truncate(int64(len(data)))
	}
	name = FileName(c.Applied)
	if err := vfs.Replace(fsys, f, dir+"/"+name, err); err != nil {
		return "", fmt.Errorf("checkpoint: %w", err)
	}
	return name, nil
}

func openTmp(fsys vfs.FS, tmp string) (vfs.File, error) {
	f, err := fsys.OpenReadWrite(tmp)
	if errors.Is(err, fs.ErrNotExist) {
		return fsys.Create(tmp)
	}
	return f, err
}

// Reserve preallocates space for the next checkpoint. Freeing space on a full disk takes a
// compaction, a reclaim, and then a checkpoint that no longer refers to the old segments, so
// writing that checkpoint must not fail.
func Reserve(fsys vfs.FS, dir string, bytes int64) error {
	f, err := openTmp(fsys, dir+"/"+tmpName)
	if err != nil {
		return fmt.Errorf("reserve space for a checkpoint: %w", err)
	}
	if err := errors.Join(f.Preallocate(bytes), f.Close()); err != nil {
		return fmt.Errorf("reserve space for a checkpoint: %w", err)
	}
	return nil
}

// Purge deletes old checkpoints, oldest first. The keep argument is the number of checkpoints to retain, and is
// treated as at least 1. After Purge returns, files needed only by the deleted checkpoints may be deleted.
func Purge(fsys vfs.FS, dir string, keep int) error {
	indexes, err := List(fsys, dir)
	if err != nil {
		return err
	}
	keep = max(keep, 1)
	if len(indexes) <= keep {
		return nil
	}
	for i := len(indexes) - 1; i >= keep; i-- {
		if err := fsys.Remove(dir + "/" + FileName(indexes[i])); err != nil {
			return fmt.Errorf("old checkpoint: %w", err)
		}
	}
	return fsys.SyncDir(dir)
}
