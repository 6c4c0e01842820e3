package revlog

import (
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"

	"keelson/internal/base/vfs"
)

// A member's log is in the directory "revlog". A log received from another member
// is built in a directory of its own and stays there. Its manifests name that
// directory, so one checkpoint file switches to the received log atomically. No
// directory is renamed.
const (
	// DefaultDirName is the directory of a log that this member created.
	DefaultDirName = "revlog"
	// receivedPrefix begins the names of received logs.
	receivedPrefix = DefaultDirName + "-"
	maxDirName     = 64
)

// ReceivedDirName returns the directory name for a log received with the state at
// an applied index. The attempt number distinguishes several logs received for the same index.
func ReceivedDirName(index uint64, attempt int) string {
	name := fmt.Sprintf("%s%016x", receivedPrefix, index)
	if attempt > 0 {
		name += fmt.Sprintf("-%d", attempt)
	}
	return name
}

// IsDirName reports whether name is a valid name for a log's directory.
func IsDirName(name string) bool {
	if name == DefaultDirName {
		return true
	}
	rest, ok := strings.CutPrefix(name, receivedPrefix)
	return ok && rest != "" && len(name) <= maxDirName && strings.Trim(rest, "0123456789abcdef-") == ""
}

// manifestDir returns Manifest.Dir for a log in dir. It is empty for the default name and
// for names that a member never uses, as in tests.
func manifestDir(dir string) string {
	name := path.Base(dir)
	if name == DefaultDirName || !IsDirName(name) {
		return ""
	}
	return name
}

// Origin distinguishes a received log from the member's earlier logs. It is the CRC-32C of
// Manifest.Dir, and therefore 0 for a log that the member created itself.
func (l *Log) Origin() uint32 { return crc32.Checksum([]byte(manifestDir(l.opts.Dir)), crcTable) }

// DirName returns the name of the log's directory within the member's directory.
func (m Manifest) DirName() string {
	if m.Dir == "" {
		return DefaultDirName
	}
	return m.Dir
}

// RemoveOthers deletes all logs in a member's directory except those listed in the keep argument. This
// removes incompletely received logs and replaced logs, none of which may be open. It returns the names of
// the deleted logs.
func RemoveOthers(fs vfs.FS, memberDir string, keep ...string) (removed []string, err error) {
	names, err := fs.List(memberDir)
	if err != nil {
		return nil, fmt.Errorf("revlog: %w", err)
	}
	for _, name := range names {
		if !IsDirName(name) || slices.Contains(keep, name) {
			continue
		}
		if err := fs.RemoveAll(path.Join(memberDir, name)); err != nil {
			return removed, fmt.Errorf("revlog: a log that no checkpoint names cannot be removed: %w", err)
		}
		removed = append(removed, name)
	}
	return removed, nil
}
