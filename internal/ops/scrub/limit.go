package scrub

import (
	"fmt"
	"slices"
	"time"

	"keelson/internal/base/vfs"
)

// After maxRepairs repairs within repairTime, the disk should be replaced, so we stop repairing it.
const (
	maxRepairs = 3
	repairTime = 7 * 24 * time.Hour
)

// Repair is a repair that has succeeded.
type Repair struct {
	Time time.Time `json:"time"`
	Kind string    `json:"kind"`
}

// Repairs are the recent repairs of a member.
type Repairs []Repair

// ReadRepairs returns the repairs recorded in the given file (see Config.File). It returns none if the file
// cannot be read.
func ReadRepairs(fsys vfs.FS, file string) Repairs {
	p, _ := readPosition(fsys, file) // the error is logged by New
	return p.Repairs
}

// After returns a new list of the repairs that were made after t.
func (all Repairs) After(t time.Time) Repairs {
	return slices.DeleteFunc(slices.Clone(all), func(r Repair) bool { return !r.Time.After(t) })
}

// Check returns an error if no more repairs are allowed now.
func (all Repairs) Check(now time.Time) error {
	if n := len(all.After(now.Add(-repairTime))); n >= maxRepairs {
		return fmt.Errorf("replace the disk: this member was repaired %d times within a week", n)
	}
	return nil
}
