package backup

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"
)

// Catalog is the content of a store, derived from the names of its objects.
type Catalog struct {
	Bases []Base // complete bases, sorted by time
	Logs  []Log  // sorted by revision
	// Gaps are the revisions and times whose changes were not saved.
	Gaps []Gap

	ranges  []reach // sorted by history and revision
	objects []Object
	dirs    []directory // sorted by time; includes incomplete bases
}

// Base is a complete base.
type Base struct {
	Name     string // name of the base's directory
	Revision int64
	Time     time.Time
	Bytes    int64 // stored size
	history  int
	object   string
}

// Log is a stored log file, or the merged files of an hour.
type Log struct {
	LogFile
	Name    string // object name
	Bytes   int64  // stored size
	Merged  bool
	history int
}

// Gap is a range of revisions that cannot be restored by time. Those that have not been compacted
// can still be restored by revision from the next base.
type Gap struct {
	From, To   int64     // both included
	Start, End time.Time // the nearest restorable moments; if none follows, End is the last log file's time
}

// reach is the contiguous range covered by a base and the log files after it. It may contain later bases.
type reach struct {
	history    int
	from, to   int64 // revisions
	start, end time.Time
	logs       int
}

// ReadCatalog lists a store. It reads no objects.
func ReadCatalog(ctx context.Context, s Store) (*Catalog, error) {
	objects, err := s.List(ctx, "")
	if err != nil {
		return nil, err
	}
	return newCatalog(objects), nil
}

func newCatalog(objects []Object) *Catalog {
	c := &Catalog{objects: objects}
	bases, manifests := map[string]Base{}, map[string]bool{}
	for _, o := range objects {
		dir, rest, _ := strings.Cut(o.Name, "/")
		d, ok := parseDirectory(dir)
		if !ok {
			continue
		}
		if n := len(c.dirs); n == 0 || c.dirs[n-1].name != dir {
			c.dirs = append(c.dirs, d)
		}
		switch {
		case rest == manifestName:
			manifests[dir] = true
		case strings.TrimSuffix(rest, ageSuffix) == databaseName:
			bases[dir] = Base{dir, d.revision, d.at, o.Bytes, d.history, o.Name}
		case path.Dir(rest) == logDir:
			if f, merged, ok := parseLog(path.Base(rest)); ok {
				f.Base = dir
				c.Logs = append(c.Logs, Log{f, o.Name, o.Bytes, merged, d.history})
			}
		}
	}
	for _, d := range c.dirs {
		if b, ok := bases[d.name]; ok && manifests[d.name] {
			c.Bases = append(c.Bases, b)
		}
	}
	slices.SortStableFunc(c.Logs, func(a, b Log) int {
		return cmp.Or(cmp.Compare(a.history, b.history), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	c.findRanges()
	return c
}

// replacedAfter is how much older than a new base a backup with higher revisions must be before we
// conclude that the cluster was restored from an older state. Smaller differences are normal, because
// log files with later revisions are written while a base is being taken, and because clocks differ.
const replacedAfter = 5 * time.Minute

// historyOf returns the history that a new base belongs to.
func (c *Catalog) historyOf(revision int64, at time.Time) int {
	last := 1
	for _, d := range c.dirs {
		last = max(last, d.history)
	}
	replaced := func(history int, later int64, then time.Time) bool {
		return history == last && later > revision && at.Sub(then) > replacedAfter
	}
	if slices.ContainsFunc(c.dirs, func(d directory) bool { return replaced(d.history, d.revision, d.at) }) ||
		slices.ContainsFunc(c.Logs, func(l Log) bool { return replaced(l.history, l.To, l.Time) }) {
		return last + 1
	}
	return last
}

// findRanges finds what can be restored, and the gaps.
func (c *Catalog) findRanges() {
	bases := slices.Clone(c.Bases)
	slices.SortStableFunc(bases, func(a, b Base) int {
		return cmp.Or(cmp.Compare(a.history, b.history), cmp.Compare(a.Revision, b.Revision))
	})
	var r *reach
	for _, b := range bases {
		if r == nil || b.history != r.history || b.Revision > r.to {
			c.ranges = append(c.ranges, reach{history: b.history, from: b.Revision, to: b.Revision, start: b.Time, end: b.Time})
			r = &c.ranges[len(c.ranges)-1]
			if logs := c.cover(b.history, b.Revision, maxRevision); len(logs) > 0 {
				last := logs[len(logs)-1]
				r.to, r.end, r.logs = last.To, last.Time, len(logs)
			}
		}
		if b.Revision == r.to && b.Time.After(r.end) { // nothing was written meanwhile
			r.end = b.Time
		}
	}
	for i, r := range c.ranges {
		lost := c.after(r)
		// Bases that are retained longer have no log files between them, which does not count as a gap.
		if i+1 < len(c.ranges) && c.ranges[i+1].history == r.history {
			if next := c.ranges[i+1]; r.logs > 0 || len(lost) > 0 && lost[0].From <= next.from {
				c.Gaps = append(c.Gaps, Gap{r.to + 1, next.from - 1, r.end, next.start})
			}
		} else if n := len(lost); n > 0 {
			c.Gaps = append(c.Gaps, Gap{r.to + 1, lost[n-1].To, r.end, lost[n-1].Time})
		}
	}
}

// after returns the log files that lie beyond r and are cut off from it by missing log files.
func (c *Catalog) after(r reach) []Log {
	i, _ := slices.BinarySearchFunc(c.Logs, r, func(l Log, r reach) int {
		return cmp.Or(cmp.Compare(l.history, r.history), cmp.Compare(l.From, r.to+2))
	})
	end := i
	for end < len(c.Logs) && c.Logs[end].history == r.history {
		end++
	}
	return c.Logs[i:end]
}

// maxRevision is above every revision.
const maxRevision = 1<<63 - 1

// cover returns the smallest set of a history's log files that covers the revisions in (from, to],
// stopping at the first gap. Among equivalent log files it picks the last.
func (c *Catalog) cover(history int, from, to int64) []Log {
	find := func(history int) int {
		i, _ := slices.BinarySearchFunc(
			c.Logs,
			history,
			func(l Log, history int) int { return cmp.Compare(l.history, history) },
		)
		return i
	}
	return cover(c.Logs[find(history):find(history+1)], from, to)
}

// cover implements Catalog.cover for the log files of a single history, sorted by revision.
func cover(all []Log, from, to int64) (logs []Log) {
	var best Log
	for i := 0; i < len(all) && from < to; i++ {
		l := all[i]
		if l.From > from+1 {
			if best.To <= from {
				return logs
			}
			logs, from = append(logs, best), best.To
			i-- // look at l again
			continue
		}
		if l.To >= best.To {
			best = l
		}
	}
	if best.To > from && from < to {
		logs = append(logs, best)
	}
	return logs
}

// Newest returns the last revision that can be restored, and a time at which that revision was current. ok
// is false if there is nothing to restore. If the cluster has a lower revision, it was restored from
// an older state, and needs a new base before any more log files are written.
func (c *Catalog) Newest() (revision int64, at time.Time, ok bool) {
	if len(c.ranges) == 0 {
		return 0, at, false
	}
	r := c.ranges[len(c.ranges)-1]
	return r.to, r.end, true
}

// Oldest returns the time since which every moment can be restored, except for the gaps. If there are
// no log files, it returns the time of the newest base.
func (c *Catalog) Oldest() (at time.Time) {
	for _, r := range c.ranges {
		at = r.start
		if r.logs > 0 {
			break
		}
	}
	return at
}
