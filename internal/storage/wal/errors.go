package wal

import (
	"errors"
	"fmt"

	"keelson/internal/storage/encryption"
)

var (
	// ErrFailed means that a write or sync failed. It is returned together with the
	// cause, and every later write returns it too.
	ErrFailed = errors.New("wal: a write to the log failed, it accepts nothing more")
	// ErrClosed means that the log was closed before the call.
	ErrClosed = errors.New("wal: log is closed")
	// ErrCompacted means that the index is before the first entry of the log.
	ErrCompacted = errors.New("wal: entry is no longer kept")
	// ErrUnavailable means that the index is after the last entry.
	ErrUnavailable = errors.New("wal: entry is not in the log")
	// ErrOutOfOrder means that the batch does not continue the log. Nothing was written.
	ErrOutOfOrder = errors.New("wal: batch does not continue the log")
)

// CorruptError is damage that a crash cannot explain. The log is not opened and
// no file is changed.
type CorruptError struct {
	File   string
	Offset int64
	Reason string
	Hint   string // what the operator can do
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("wal: %s is damaged at offset %d: %s; %s", e.File, e.Offset, e.Reason, e.Hint)
}

// hintReplace is for a damaged log. This member has no other copy of the
// entries, but the other members have them.
const hintReplace = "check the disk; then remove this member from the cluster " +
	"and add it again with an empty data directory, " +
	"or restore all members from a snapshot if it is the only one"

// hintMissing is for a missing file.
const hintMissing = "put the missing file back if it was moved away, else remove this member from the cluster and " +
	"add it again with an empty data directory, or restore from a snapshot if it is the only one"

// recordError returns the error for a record that cannot be used although its checksum is right. A
// key that is missing or wrong is not damage.
func recordError(file string, offset int64, cause error) error {
	var format *encryption.FormatError
	switch {
	case encryption.IsKeyError(cause), errors.As(cause, &format) && !format.Damaged:
		return fmt.Errorf("wal: %s: %w", file, cause)
	case errors.Is(cause, encryption.ErrChanged):
		return fmt.Errorf("wal: %s at offset %d: %w; %s", file, offset, cause, hintReplace)
	}
	return corrupt(file, offset, "%v", cause)
}

func corrupt(file string, offset int64, format string, args ...any) *CorruptError {
	return &CorruptError{File: file, Offset: offset, Reason: fmt.Sprintf(format, args...), Hint: hintReplace}
}
