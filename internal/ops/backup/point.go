package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"keelson/internal/base"
)

// Point is a restore point. It means the same data for as long as it can be restored.
type Point struct {
	Generation base.GenerationID
	Revision   int64 // selects the keys
	// Index is the raft index at which the leases, members, alarms and users were saved. It may be up to one log
	// file older than Revision.
	Index base.Index
}

// String returns the form GENERATION:REVISION@INDEX, which ParseSelector accepts.
func (p Point) String() string { return fmt.Sprintf("%s:%d@%d", p.Generation, p.Revision, p.Index) }

// PointAt returns the restore point of one of the generation's positions.
func (g *Generation) PointAt(p Position) Point { return Point{g.ID, p.Revision, p.Index} }

// Selector describes the restore point that an operator wants. The zero Selector means the latest.
type Selector struct {
	// Generation is a generation ID or a prefix of one. If it is empty, only one generation may qualify.
	Generation string
	// Within, if not 0, selects that generation if it qualifies, and otherwise restricts the search to its relatives.
	// It is ignored if Generation is set.
	Within base.GenerationID

	// At most one of Revision and Time may be set. Index needs Revision; if it is 0, the last index that was saved
	// at or before the revision is used.
	Revision int64
	Index    base.Index
	Time     time.Time
}

// minPrefix is the shortest prefix of a generation ID that is accepted.
const minPrefix = 4

// ParseSelector parses "latest", GENERATION, GENERATION:latest, GENERATION:REVISION or GENERATION:REVISION@INDEX.
func ParseSelector(text string) (Selector, error) {
	if text == "latest" {
		return Selector{}, nil
	}
	generation, rest, hasRevision := strings.Cut(text, ":")
	s := Selector{Generation: generation}
	var err error
	if len(generation) < minPrefix || len(generation) > 16 || strings.Trim(generation, "0123456789abcdef") != "" {
		err = strconv.ErrSyntax
	}
	if hasRevision && rest != "latest" {
		revision, index, hasIndex := strings.Cut(rest, "@")
		n, failed := parsePositive(revision)
		s.Revision, err = n, errors.Join(err, failed)
		if hasIndex {
			n, failed = parsePositive(index)
			s.Index, err = base.Index(n), errors.Join(err, failed)
		}
	}
	if err != nil {
		return Selector{}, fmt.Errorf("%q is not a restore point; use latest, GENERATION or GENERATION:REVISION "+
			"as shown by `backup list`", text)
	}
	return s, nil
}

func parsePositive(text string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err == nil && n <= 0 {
		err = strconv.ErrRange
	}
	return n, err
}

const (
	// revisionsPerMillisecond is more than any cluster sustains, so a cluster never overtakes the clock.
	revisionsPerMillisecond = 100
	// revisionMargin allows for writes that were never backed up.
	revisionMargin = 1_000_000_000
	// MaxStartRevision is where Lua clients begin to round revisions. Start revisions taken from the clock stay
	// below it until 2057.
	MaxStartRevision = 100_000_000_000_000
	// maxClockRevision allows for a thousand restores after the clock has stopped counting.
	maxClockRevision = MaxStartRevision - 1000*revisionMargin
)

var revisionEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// revisionsSince converts the time that has passed since start, or since revisionEpoch if that is later, to
// revisions.
func revisionsSince(start, now time.Time) int64 {
	return max(0, now.UnixMilli()-max(start.UnixMilli(), revisionEpoch.UnixMilli())) * revisionsPerMillisecond
}

// StartRevision returns the revision at which a restored cluster should start, so that clients never see a revision
// twice. The result exceeds the highest known revision by at least a billion. It also grows with the time, and
// thereby exceeds what earlier restores have served, even if they left no trace, unless those followed each other
// within three hours: each then ran a billion ahead of the one before, and so ahead of the clock. A clock that is
// too far ahead to be right is ignored.
func StartRevision(highest int64, now time.Time) int64 {
	return clampStart(highest+revisionMargin, revisionsSince(revisionEpoch, now))
}

func clampStart(floor, fromClock int64) int64 {
	if fromClock > maxClockRevision {
		return floor
	}
	return max(floor, fromClock)
}

// StartRevision is like the function of that name, for the revisions of all generations in the catalog.
func (c *Catalog) StartRevision(now time.Time) int64 {
	start := StartRevision(0, now)
	for _, g := range c.Generations {
		if g.Description == nil && g.Newest.Index == 0 {
			continue
		}
		// A generation that was itself restored is ahead of the clock. Counting the time from its beginning keeps
		// two restores of it apart.
		floor := g.Newest.Revision + revisionMargin
		start = max(start, clampStart(floor, floor+revisionsSince(g.began().Time(), now)))
	}
	return start
}

// Latest returns the restore point that "latest" stands for, or the reason why there is none. Unlike Resolve, it
// also works if the signatures have not been checked, so the result is only for display.
func (c *Catalog) Latest() (Point, error) {
	g, err := c.choose(Selector{})
	if err != nil {
		return Point{}, err
	}
	last, ok := g.LastChain()
	if !ok {
		return Point{}, fmt.Errorf("generation %s has no usable base", g.ID)
	}
	if err := g.checkEnd(); err != nil {
		return Point{}, err
	}
	return g.PointAt(last.End), nil
}
