package backuplist

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"keelson/internal/ops/backup"
)

// Flags holds the flags that select a moment: --at, --ago and --rev.
type Flags struct {
	set      *pflag.FlagSet
	at       string
	ago      time.Duration
	revision int64
}

// Register adds the flags to a command's flag set.
func (f *Flags) Register(set *pflag.FlagSet) {
	f.set = set
	set.StringVar(&f.at, "at", "", "Select the state at this time, such as 2026-12-18T20:00:00Z")
	set.DurationVar(&f.ago, "ago", 0, "Select the state this long ago, such as 15m")
	set.Int64Var(&f.revision, "rev", 0, "Select the state at this revision")
}

// Selector combines the flags with a POINT argument, which is empty if there was none. A flag with an empty or zero
// value is an error, so that an unset shell variable never selects the latest state.
func (f *Flags) Selector(point string, now time.Time) (backup.Selector, error) {
	var s backup.Selector
	var err error
	if point != "" {
		s, err = backup.ParseSelector(point)
		if err != nil {
			return s, err
		}
	}
	var given []string
	for _, name := range []string{"at", "ago", "rev"} {
		if f.set.Changed(name) {
			given = append(given, name)
		}
	}
	switch {
	case len(given) == 0:
		return s, nil
	case len(given) > 1:
		return s, errors.New("use only one of --at, --ago and --rev")
	case point != "" && point != s.Generation:
		return s, fmt.Errorf("%s already selects a moment; with --%s, name only the generation", point, given[0])
	}

	switch given[0] {
	case "at":
		s.Time, err = backup.ParseTime(f.at)
		if err == nil && s.Time.Unix() <= 0 {
			// A Selector would take the zero time to mean the latest state.
			err = fmt.Errorf("--at %s is earlier than any backup", f.at)
		}
	case "ago":
		s.Time = now.Add(-f.ago)
		if f.ago <= 0 {
			err = errors.New("--ago must be a positive duration, such as 15m")
		}
	case "rev":
		s.Revision = f.revision
		if f.revision <= 0 {
			err = errors.New("--rev must be greater than 0")
		}
	}
	return s, err
}
