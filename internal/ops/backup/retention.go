package backup

import (
	"path"
	"strings"
	"time"
)

// Retention defines which backups are kept. Only complete bases count, and the newest is always kept.
type Retention struct {
	Every time.Duration // every moment that is not older than this can be restored
	Keep  int           // number of older bases that are also kept, at most one per day
}

// Removal lists the objects that the retention policy allows to be deleted.
type Removal struct {
	Names       []string // names of the objects, in the order in which to delete them
	Bases, Logs int      // number of bases and log files to delete
	// Next is the time at which more objects can be deleted. It is zero if another base is needed first.
	Next time.Time
}

// abandonedAfter is how long a base may be incomplete before it is deleted.
const abandonedAfter = day

const day = 24 * time.Hour

// Apply returns the objects in c that can be deleted at the time now.
func (r Retention) Apply(c *Catalog, now time.Time) (out Removal) {
	// The oldest moment that must be restorable needs the last base before it. All later bases are kept.
	first := 0
	for i, b := range c.Bases {
		if !b.Time.After(now.Add(-r.Every)) {
			first = i
		}
	}
	if first+1 < len(c.Bases) {
		out.Next = c.Bases[first+1].Time.Add(r.Every)
	}
	keep := map[string]bool{}
	for _, b := range c.Bases[first:] {
		keep[b.Name] = true
	}
	for i, older := first-1, 0; i >= 0 && older < r.Keep; i-- {
		if b := c.Bases[i]; b.Time.Truncate(day).Before(c.Bases[i+1].Time.Truncate(day)) {
			keep[b.Name] = true
			older++
		}
	}
	complete := map[string]bool{}
	for _, b := range c.Bases {
		complete[b.Name] = true
		if !keep[b.Name] {
			out.Bases++
			// Delete the manifest first, so that a partly deleted base never counts as a backup.
			out.Names = append(out.Names, path.Join(b.Name, manifestName))
		}
	}
	for _, d := range c.dirs {
		if !complete[d.name] && now.Sub(d.at) < abandonedAfter {
			keep[d.name] = true
		}
	}
	for _, o := range c.objects {
		dir, rest, _ := strings.Cut(o.Name, "/")
		if _, ok := parseDirectory(dir); ok && !keep[dir] && path.Dir(rest) != logDir && rest != manifestName {
			out.Names = append(out.Names, o.Name)
		}
	}
	if len(c.Bases) == 0 {
		return out
	}
	oldest := c.Bases[first]
	for _, l := range c.Logs {
		if l.history < oldest.history || l.history == oldest.history && l.To <= oldest.Revision {
			out.Logs++
			out.Names = append(out.Names, l.Name)
		}
	}
	return out
}
