package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

const (
	suffix       = ".ckpt"
	brokenSuffix = ".broken"
	indexDigits  = 16
)

// ErrNone means that the directory has no checkpoint: the member is new.
var ErrNone = errors.New("no checkpoint")

// FileName returns the base name of the checkpoint at an applied index.
func FileName(applied base.Index) string {
	return fmt.Sprintf("%0*x%s", indexDigits, uint64(applied), suffix)
}

// parseName is the inverse of FileName.
func parseName(name string) (base.Index, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != indexDigits {
		return 0, false
	}
	v, err := strconv.ParseUint(digits, 16, 64)
	if err != nil || FileName(base.Index(v)) != name {
		return 0, false
	}
	return base.Index(v), true
}

// List returns the applied indexes of the checkpoints in a directory, newest first. Some may be
// damaged. A missing directory has none.
func List(fsys vfs.FS, dir string) ([]base.Index, error) {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("checkpoints: %w", err)
	}
	var out []base.Index
	for _, name := range names {
		if i, ok := parseName(name); ok {
			out = append(out, i)
		}
	}
	slices.Sort(out)
	slices.Reverse(out)
	return out, nil
}

// Read reads one checkpoint file. It changes nothing.
func Read(fsys vfs.FS, name string) (*Checkpoint, error) {
	data, err := vfs.ReadFile(fsys, name, maxFileBytes)
	var format *encryption.FormatError
	if errors.As(err, &format) && format.Damaged {
		return nil, &CorruptError{File: name, Reason: format.Reason}
	}
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	c, err := Decode(data)
	var damaged *CorruptError
	var foreign *VersionError
	switch {
	case errors.As(err, &damaged):
		damaged.File = name
		return nil, damaged
	case errors.As(err, &foreign):
		foreign.File = name
		return nil, foreign
	case err != nil:
		return nil, err
	}
	return c, nil
}

// Load reads all checkpoints in a directory. It returns the newest valid checkpoint and, newest
// first, the older ones, whose files must also be kept. Damaged checkpoints are logged and renamed
// so that Purge does not count them. Unreadable checkpoints that are newer than the one returned
// are renamed too, because startup deletes their segments.
//
// The error is ErrNone if there is no checkpoint and a *VersionError if a newer release wrote the
// newest valid one. It satisfies encryption.IsKeyError if a file cannot be decrypted. If no
// checkpoint is usable, the error lists all files.
func Load(fsys vfs.FS, dir string, logger *zap.Logger) (newest *Checkpoint, older []*Checkpoint, err error) {
	indexes, err := List(fsys, dir)
	if err != nil {
		return nil, nil, err
	}
	var good []*Checkpoint
	var bad []error
	var aside []string
	for _, index := range indexes {
		c, err := readAt(fsys, dir, index)
		var foreign *VersionError
		if errors.As(err, &foreign) && len(good) == 0 || encryption.IsKeyError(err) {
			return nil, nil, err
		}
		if err != nil {
			bad = append(bad, err)
			if damaged := new(CorruptError); len(good) == 0 || errors.As(err, &damaged) {
				aside = append(aside, dir+"/"+FileName(index))
			}
			logger.Warn("a checkpoint cannot be used, trying the one before",
				zap.String("file", dir+"/"+FileName(index)), zap.Error(err))
			continue
		}
		good = append(good, c)
	}
	switch {
	case len(good) > 0:
		putAside(fsys, dir, aside, logger)
		return good[0], good[1:], nil
	case len(bad) > 0:
		return nil, nil, fmt.Errorf("no checkpoint can be used; remove this member from the cluster and add it again "+
			"with an empty data directory, or restore a snapshot: %w", errors.Join(bad...))
	}
	return nil, nil, fmt.Errorf("%s: %w", dir, ErrNone)
}

// readAt reads a checkpoint and compares its index with its name.
func readAt(fsys vfs.FS, dir string, index base.Index) (*Checkpoint, error) {
	name := dir + "/" + FileName(index)
	c, err := Read(fsys, name)
	if err == nil && c.Applied != index {
		return nil, &CorruptError{File: name, Offset: headerBytes,
			Reason: fmt.Sprintf("it holds the state at index %d", c.Applied)}
	}
	return c, err
}

// putAside renames the damaged files. Errors are only logged, because the files are ignored anyway.
func putAside(fsys vfs.FS, dir string, names []string, logger *zap.Logger) {
	renamed := false
	for _, name := range names {
		if err := fsys.Rename(name, name+brokenSuffix); err != nil {
			logger.Warn("a damaged checkpoint cannot be put aside", zap.Error(err))
			continue
		}
		renamed = true
	}
	if !renamed {
		return
	}
	if err := fsys.SyncDir(dir); err != nil {
		logger.Warn("a damaged checkpoint cannot be put aside", zap.Error(err))
	}
}
