package adopt

import (
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// checkSpace returns an error if the disk is too full for the new member: its data, and the
// preallocated segments that it needs to run.
func (a *adoption) checkSpace(o *original) error {
	log, state := int64(3*wal.DefaultFirstBytes), int64(4*revlog.DefaultFirstBytes)
	for _, info := range o.segments() {
		log += info.Bytes
	}
	member, err1 := a.FS.Stat(a.building.Member)
	raftLog, err2 := a.FS.Stat(a.building.WAL)
	info, err3 := a.FS.Stat(o.dbName)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	if member.Volume == raftLog.Volume {
		state += log
	} else if err := a.needs(a.building.WAL, log); err != nil {
		return err
	}
	if err := a.needs(a.building.Member, state+info.Size); !errors.Is(err, vfs.ErrNoSpace) {
		return err
	}
	// Much of the file may be free pages. Only reading all records shows their size.
	err := o.db.Records(func(_ base.Revision, _ bool, payload []byte) bool {
		state += int64(len(payload)) + recordOverhead
		return true
	})
	return errors.Join(err, a.needs(a.building.Member, state))
}

// recordOverhead is the space that a record takes in its segment and sidecar, excluding the payload
// and assuming a typical Kubernetes key.
const recordOverhead = 160

func (a *adoption) needs(dir string, bytes int64) error {
	free, err := a.FS.FreeBytes(dir)
	if err != nil || free >= bytes {
		return err
	}
	return fmt.Errorf("the adopted member takes up to %s in addition to the original, and %s has %s left: %w",
		humanize.Bytes(uint64(bytes)), dir, humanize.Bytes(uint64(free)), vfs.ErrNoSpace)
}
