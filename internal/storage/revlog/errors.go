package revlog

import (
	"errors"
	"fmt"
)

var (
	// ErrNotFound means that the view has no record with the requested revision.
	ErrNotFound = errors.New("revlog: no record of this revision")
	// ErrClosed means that the log was closed before the call.
	ErrClosed = errors.New("revlog: log is closed")
	// ErrRetired means that the log has been retired and accepts no more writes.
	ErrRetired = errors.New("revlog: log was replaced by another")
	// ErrTooLarge means that the record is larger than MaxRecordBytes. Nothing was appended.
	ErrTooLarge = errors.New("revlog: record is too large")
)

// CorruptError means that a file does not contain what was written.
type CorruptError struct {
	File   string
	Offset int64 // start of the damaged record, header or file
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("revlog: %s is damaged at byte %d: %s", e.File, e.Offset, e.Reason)
}

// repairHint tells the operator what to do about a segment that cannot be opened.
const repairHint = "bring the file back from a copy of this directory, or remove this member from the cluster, " +
	"clear its data directory and add it again; a single member is rebuilt with `etcdutl snapshot restore`"
