package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

// Resolution is the restore point that a Selector stands for.
type Resolution struct {
	Point
	Time  Millis // when the cluster was known to have reached the point
	Newer int64  // how many later revisions the generation is known to have
	// Warnings are things that the operator should know, although they do not affect the point.
	Warnings []string
}

// Resolve finds the one restore point that the selector stands for. It fails if there are several, or if a missing
// or damaged file might have changed the result; the error then names the points that the operator can choose
// from. Times in the repository that are later than now are taken to come from a wrong clock.
func (r *Repository) Resolve(ctx context.Context, c *Catalog, s Selector, now time.Time) (Resolution, error) {
	if len(c.Generations) == 0 {
		return Resolution{}, fmt.Errorf("%s has no backups", r)
	}
	// Without the key, a forged generation in plaintext could pose as the successor of the encrypted ones.
	if s.Generation == "" && s.Within == 0 && slices.ContainsFunc(c.Generations, isUnverified) {
		return Resolution{}, ErrKeyNeeded
	}
	g, err := c.choose(s)
	if err != nil {
		return Resolution{}, err
	}
	if g.Unverified {
		return Resolution{}, ErrKeyNeeded
	}
	if len(g.Chains) == 0 {
		return Resolution{}, errors.Join(fmt.Errorf("generation %s has no usable base", g.ID), g.Err(), c.choices(g))
	}
	var found stop
	switch {
	case s.Revision != 0:
		found, err = r.atRevision(ctx, g, s.Revision, s.Index)
	case !s.Time.IsZero():
		found, err = r.atTime(ctx, g, Millis(s.Time.UnixMilli()), MillisOf(now))
	default:
		last, _ := g.LastChain()
		found, err = stopAt(last.End), g.checkEnd()
	}
	if err != nil {
		return Resolution{}, err
	}
	res := Resolution{
		Point: Point{g.ID, found.revision, found.index}, Time: found.time, Newer: g.Newest.Revision - found.revision,
	}
	if until := g.Until(); Millis(s.Time.UnixMilli()) > until && found.index == g.Newest.Index {
		res.Warnings = append(res.Warnings, fmt.Sprintf("the backups end at %s; any later changes are missing", until))
	}
	res.Warnings = append(res.Warnings, c.leftBehind(g, s)...)
	for _, p := range g.Problems[:min(len(g.Problems), maxReported)] {
		res.Warnings = append(res.Warnings, p.Error())
	}
	return res, nil
}

func isUnverified(g *Generation) bool { return g.Unverified }

// leftBehind returns warnings about the writes that the selector passed over when it chose g: those that g's parent
// made after the branch, and those of other generations that g has superseded. That is intended after a rollback, but
// it is also how a drill on production's addresses, or a recovery from an outdated disk, would look.
func (c *Catalog) leftBehind(g *Generation, s Selector) []string {
	if g.Description == nil || s.Generation != "" || s.Revision != 0 || s.Within != 0 {
		return nil
	}
	var warnings []string
	branch := g.Description.BranchRevision
	if parent := c.Find(g.parent()); parent != nil && branch != 0 && parent.Newest.Revision > branch {
		warnings = append(warnings, fmt.Sprintf("generation %s was restored from revision %d of generation %s, "+
			"so it does not include the %d later revisions of that generation",
			g.ID, branch, parent.ID, parent.Newest.Revision-branch))
	}
	lineage := c.lineage(g.ID)
	for _, other := range c.Generations {
		if len(warnings) < maxReported && len(other.liveLogs()) > 0 && !slices.Contains(lineage, other) &&
			c.supersededAmong(other, lineage) != nil {
			warnings = append(warnings, fmt.Sprintf("generation %s does not include the writes of generation %s, "+
				"which ran before it, until %s", g.ID, other.ID, other.Until()))
		}
	}
	return warnings
}

// choose returns the generation that a selector stands for.
func (c *Catalog) choose(s Selector) (*Generation, error) {
	candidates := slices.Clone(c.Generations)
	keep := func(wanted func(*Generation) bool) {
		candidates = slices.DeleteFunc(candidates, func(g *Generation) bool { return !wanted(g) })
	}
	switch own := c.Find(s.Within); {
	case s.Generation != "":
		keep(func(g *Generation) bool { return strings.HasPrefix(g.ID.String(), s.Generation) })
		if len(candidates) == 0 {
			return nil, errors.Join(fmt.Errorf("the repository has no generation %s", s.Generation), c.choices(nil))
		}
	case s.Within != 0 && own == nil:
		return nil, errors.Join(fmt.Errorf("the repository has no backups of generation %s yet", s.Within), c.choices(nil))
	case s.Within != 0 && c.qualifies(own, s):
		return own, nil
	default:
		keep(func(g *Generation) bool {
			return c.qualifies(g, s) && (own == nil || g.Description == nil || c.root(g) == c.root(own))
		})
		if s.Revision == 0 {
			candidates = c.withoutSuperseded(candidates)
		}
	}
	switch {
	case len(candidates) == 1:
		return candidates[0], nil
	case len(c.Generations) == 1:
		return c.Generations[0], nil
	case len(candidates) == 0:
		return nil, errors.Join(errors.New("no generation of this cluster covers that time or revision"), c.choices(nil))
	}
	return nil, fmt.Errorf("%d generations qualify, because several clusters use this URL or one was replaced; "+
		"name the one that you want:%s", len(candidates), listGenerations(candidates))
}

// qualifies reports whether a generation may hold what the selector asks for. A generation that cannot be read
// always qualifies, so that damaging it cannot make a restore choose another one.
func (c *Catalog) qualifies(g *Generation, s Selector) bool {
	if g.Description == nil {
		return true
	}
	// A fork is noticed only when the cluster next reaches the repository, so its history began earlier than it says.
	isFork := g.Description.Reason == base.ReasonFork
	switch parent := c.Find(g.parent()); {
	case s.Revision != 0 && isFork:
		return s.Revision <= g.Newest.Revision
	case s.Revision != 0:
		first := g.logSince().Revision
		if len(g.Chains) > 0 && (first == 0 || g.Chains[0].Start.Revision < first) {
			first = g.Chains[0].Start.Revision
		}
		return first <= s.Revision && s.Revision <= g.Newest.Revision
	case s.Time.IsZero():
		return true
	case isFork && parent != nil && s.Time.After(parent.Until().Time()):
		return true
	}
	return !g.began().Time().After(s.Time)
}

// lineage returns a generation and its ancestors, youngest first, as far as they are in the catalog.
func (c *Catalog) lineage(id base.GenerationID) []*Generation {
	var all []*Generation
	for g := c.Find(id); g != nil && !slices.Contains(all, g); g = c.Find(g.parent()) {
		all = append(all, g)
	}
	return all
}

func (g *Generation) parent() base.GenerationID {
	if g.Description == nil {
		return 0
	}
	return g.Description.Parent
}

// root returns the ID of the generation's oldest known ancestor, which need not be in the catalog.
func (c *Catalog) root(g *Generation) base.GenerationID {
	lineage := c.lineage(g.ID)
	oldest := lineage[len(lineage)-1]
	if parent := oldest.parent(); parent != 0 {
		return parent
	}
	return oldest.ID
}

// SupersededBy returns a generation that has replaced g, or nil if there is none. That is a relative of g that took
// over g's addresses, and was added to the repository after g's last write. Silence alone is not enough, because the
// relative may be a drill and g may be idle. Unrelated generations may belong to different clusters.
func (c *Catalog) SupersededBy(g *Generation) *Generation { return c.supersededAmong(g, c.Generations) }

// WasTakenOver reports whether another generation has run on g's machines since g last wrote to the repository. Unlike
// SupersededBy, it does not require a common ancestor, which a cluster that was restored from a snapshot file lacks.
func (c *Catalog) WasTakenOver(g *Generation) bool {
	return slices.ContainsFunc(c.Generations, func(later *Generation) bool {
		return later != g && g.silentSince(later) && later.tookOver(g)
	})
}

func (c *Catalog) supersededAmong(g *Generation, others []*Generation) *Generation {
	for _, later := range others {
		if later != g && g.silentSince(later) && c.root(later) == c.root(g) && (later.tookOver(g) || g.Expired()) {
			return later
		}
	}
	return nil
}

// tookOver reports whether g started on an address of the earlier generation, which therefore cannot be running.
// A fork proves nothing, because a copy of a data directory names the original's addresses wherever it runs.
func (g *Generation) tookOver(earlier *Generation) bool {
	peers := earlier.Description.Peers
	if earlier.Heartbeat != nil {
		peers = slices.Concat(peers, earlier.Heartbeat.Peers)
	}
	return g.Description.Reason != base.ReasonFork &&
		slices.ContainsFunc(g.Description.Peers, func(url string) bool { return slices.Contains(peers, url) })
}

func (c *Catalog) withoutSuperseded(all []*Generation) []*Generation {
	return slices.DeleteFunc(slices.Clone(all), func(g *Generation) bool { return c.supersededAmong(g, all) != nil })
}

// choices returns an error that lists the generations other than the given one, or nil if there are none.
func (c *Catalog) choices(except *Generation) error {
	others := slices.DeleteFunc(slices.Clone(c.Generations), func(g *Generation) bool { return g == except })
	if len(others) == 0 {
		return nil
	}
	return fmt.Errorf("you can choose from:%s", listGenerations(others))
}

// listGenerations describes the newest of the given generations, each on a new line.
func listGenerations(all []*Generation) string {
	var b strings.Builder
	for _, g := range all[max(0, len(all)-maxReported):] {
		name, state := g.ID.String(), "has no usable base"
		if last, ok := g.LastChain(); ok {
			name, state = g.PointAt(last.End).String(), "saved until "+g.Until().String()
		}
		origin := "its description is missing, damaged or signed with another key"
		if d := g.Description; d != nil {
			origin = fmt.Sprintf("began %s with a %s", FormatTime(d.Began), safetext.Escape(string(d.Reason)))
		}
		fmt.Fprintf(&b, "\n  %s  %s; %s", name, state, origin)
	}
	return b.String()
}

// checkEnd returns an error if the generation may have later changes than its last chain.
func (g *Generation) checkEnd() error {
	last, _ := g.LastChain()
	var doubts []error
	for _, p := range g.Problems {
		if p.index > last.End.Index {
			doubts = append(doubts, p.DamagedError)
		}
	}
	for _, c := range g.Chains {
		if c.End.Revision > last.End.Revision {
			return fmt.Errorf("the backups contradict each other, because %s is later than %s but has a lower revision; "+
				"run `etcdutl backup verify`, and name the restore point that you want", g.PointAt(last.End), g.PointAt(c.End))
		}
	}
	advice := fmt.Sprintf("the last restore point before the gap is %s (%s); name it to restore it anyway",
		g.PointAt(last.End), last.End.Time)
	switch beyond := g.Newest.Revision - last.End.Revision; {
	case beyond > 0:
		return errors.Join(fmt.Errorf("the backups have a gap, and %d revisions lie beyond it; %s", beyond, advice),
			joinSome(doubts))
	case g.Newest.Index > last.End.Index:
		return errors.Join(fmt.Errorf("the backups have a gap, and changes to users, leases or the like lie beyond it; %s",
			advice), joinSome(doubts))
	case len(doubts) > 0:
		return errors.Join(fmt.Errorf("the backups may have a gap at their end; %s", advice), joinSome(doubts))
	}
	return nil
}

// stop is a restore point within one generation, with its time.
type stop struct {
	revision int64
	index    base.Index
	time     Millis
	after    Millis // see Mark.After
}

func stopAt(p Position) stop { return stop{revision: p.Revision, index: p.Index, time: p.Time} }

// atRevision finds the restore point of a revision. If index is 0, it takes the last index saved by then.
func (r *Repository) atRevision(ctx context.Context, g *Generation, revision int64, index base.Index) (stop, error) {
	if index != 0 {
		t, err := r.locate(ctx, g, Point{g.ID, revision, index})
		return stop{revision: revision, index: index, time: t.time}, err
	}
	for _, c := range slices.Backward(g.Chains) {
		if revision == c.End.Revision {
			return stopAt(c.End), nil
		}
		for _, l := range slices.Backward(c.Logs) {
			if l.From.Revision > revision || revision >= l.To.Revision {
				continue
			}
			segments, err := r.segmentsOf(ctx, l)
			if err != nil {
				return stop{}, err
			}
			i := slices.IndexFunc(segments, func(s Segment) bool { return s.To.Revision > revision })
			return stop{revision: revision, index: segments[i].From.Index, time: segments[i].timeOf(revision)}, nil
		}
	}
	return stop{}, g.cannotRestore(fmt.Sprintf("revision %d", revision))
}

// timeOf returns the first time at which the segment is known to have reached the revision.
func (s Segment) timeOf(revision int64) Millis {
	if revision == s.From.Revision {
		return s.From.Time
	}
	for _, m := range s.Marks {
		if m.Revision >= revision {
			return m.Time
		}
	}
	return s.To.Time
}

// cannotRestore returns an error that says which revisions the generation has instead.
func (g *Generation) cannotRestore(what string) error {
	var ranges []string
	for _, c := range g.Chains[max(0, len(g.Chains)-maxReported):] {
		text := fmt.Sprint(c.Start.Revision)
		if c.End.Revision > c.Start.Revision {
			text += fmt.Sprintf(" to %d", c.End.Revision)
		}
		ranges = append(ranges, text)
	}
	if len(ranges) == 0 {
		ranges = []string{"none"}
	}
	err := fmt.Errorf("%s cannot be restored; the restorable revisions of generation %s are: %s",
		what, g.ID, strings.Join(ranges, ", "))
	return unreachableError{errors.Join(err, g.Err())}
}

// target says how to reach a restore point: restore the position start, and then replay the log file, if there is
// one, up to the point.
type target struct {
	start Position
	log   *Log
	time  Millis
}

// locate finds a restore point. It also searches branches, because the point may have been printed while its
// branch was the newest.
func (r *Repository) locate(ctx context.Context, g *Generation, p Point) (target, error) {
	for _, b := range g.Bases {
		if g.PointAt(b.Position) == p {
			return target{start: b.Position, time: b.Position.Time}, nil
		}
	}
	for _, l := range g.liveLogs() {
		if g.PointAt(l.To) == p && g.reaches(l.To) {
			return target{start: l.To, time: l.To.Time}, nil
		}
	}
	for _, l := range slices.Backward(g.liveLogs()) {
		if !g.reaches(l.From) || p.Index < l.From.Index || p.Index >= l.To.Index || p.Revision > l.To.Revision {
			continue
		}
		segments, err := r.segmentsOf(ctx, l)
		if err != nil {
			return target{}, err
		}
		for _, s := range segments {
			if s.From.Index == p.Index && s.From.Revision <= p.Revision && p.Revision <= s.To.Revision {
				return target{l.From, l, s.timeOf(p.Revision)}, nil
			}
		}
	}
	return target{}, g.cannotRestore(p.String())
}

// atTime finds the last restore point that has no write from after the given time.
func (r *Repository) atTime(ctx context.Context, g *Generation, at, now Millis) (stop, error) {
	var stops []stop
	endsChain := map[int]bool{}
	for _, c := range g.Chains {
		stops = append(stops, stopAt(c.Start))
		for _, l := range c.Logs {
			within, err := r.stopsAround(ctx, l, at)
			if err != nil {
				return stop{}, err
			}
			stops = append(stops, within...)
		}
		endsChain[len(stops)-1] = true
	}

	found := -1
	for i, s := range stops {
		if s.time <= at {
			found = i
		}
	}
	if found < 0 {
		return stop{}, fmt.Errorf("the oldest backup of generation %s is from %s, which is after %s",
			g.ID, stops[0].time, at)
	}
	name := func(s stop) string { return fmt.Sprintf("%s (%s)", Point{g.ID, s.revision, s.index}, s.time) }
	if i := slices.IndexFunc(stops[:found], func(s stop) bool { return s.time > at && s.time <= now }); i >= 0 {
		return stop{}, fmt.Errorf("the cluster's clock was set back, so %s occurred twice; name a restore point: "+
			"%s is near the first occurrence, and %s is at the last", at, name(stops[max(i-1, 0)]), name(stops[found]))
	}
	switch {
	case found == len(stops)-1 && stops[found].time < at:
		return stops[found], g.checkEnd()
	case endsChain[found] && stops[found].time < at:
		return stop{}, fmt.Errorf("%s is in a period whose changes are not in the backups; "+
			"name the restore point before it, %s, or after it, %s", at, name(stops[found]), name(stops[found+1]))
	case !endsChain[found] && stops[found].undatedUntil(stops[found+1], at):
		after := stops[found+1]
		if !endsChain[found+1] && stops[found+2].revision == after.revision {
			after = stops[found+2] // It has the same keys, and newer users and leases.
		}
		return stop{}, fmt.Errorf("the backups do not show which changes had been made by %s, because the member that "+
			"saved them did not know their times; name the restore point before that period, %s, or after it, %s",
			at, name(stops[found]), name(after))
	}
	return stops[found], nil
}

// timeTolerance is how much older than the requested time the writes that a restore leaves out may be. Members
// date their revisions once a second.
const timeTolerance Millis = 2000

// undatedUntil reports whether writes between s and the next stop may have been made well before the given time.
func (s stop) undatedUntil(next stop, at Millis) bool {
	return next.revision > s.revision && at-max(s.time, next.after) > timeTolerance
}

// stopsAround returns the dated restore points in a log file. If they are all on the same side of the given time as
// the file's start, it returns only the last, which saves reading the file.
func (r *Repository) stopsAround(ctx context.Context, l *Log, at Millis) ([]stop, error) {
	if l.Latest <= at || min(l.From.Time, l.Earliest) > at {
		return []stop{stopAt(l.To)}, nil
	}
	segments, err := r.segmentsOf(ctx, l)
	if err != nil {
		return nil, err
	}
	var stops []stop
	for _, s := range segments {
		for _, m := range s.Marks {
			stops = append(stops, stop{m.Revision, s.From.Index, m.Time, m.After})
		}
		stops = append(stops, stopAt(s.To))
	}
	return stops, nil
}
