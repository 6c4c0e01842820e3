package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"keelson/internal/base"
)

// Catalog is the content of a repository.
type Catalog struct {
	Generations []*Generation // sorted by the time at which they began
}

// Generation is the content of one generation's directory. Apart from Problems, it is derived only from objects
// with an authentic header. It must not be modified.
type Generation struct {
	ID          base.GenerationID
	Description *Description // nil if it is missing or damaged
	Heartbeat   *Heartbeat   // nil if it is missing or damaged
	// Unverified means that some objects are signed, but the Repository has no key to check them with.
	Unverified bool

	Bases []*Base // the complete bases, oldest first
	Logs  []*Log  // sorted by their last index
	// Chains are the restorable stretches of history, oldest first. Gaps are the stretches that should be
	// restorable and are not.
	Chains   []Chain
	Gaps     []Gap
	Problems []Problem
	// Newest is the highest position that any file or the heartbeat mentions. It is zero if there is none.
	Newest Position

	incomplete []*Base            // bases that are being uploaded or deleted, or were abandoned
	baseAt     map[Position]*Base // the newest base at each position
	logTo      map[Position]*Log  // the last step on the way from a base to each position that can be reached
}

// Problem is an object that is missing, damaged or foreign.
type Problem struct {
	*DamagedError
	index base.Index // the last raft index that the object may have held
}

// maxGenerations limits the work of reading a catalog. Each restore adds one generation.
const maxGenerations = 10_000

// GenerationIDs returns the generations that have any object in the repository, authentic or not. It only lists.
func (r *Repository) GenerationIDs(ctx context.Context) ([]base.GenerationID, error) {
	objects, err := r.store.List(ctx, "")
	if err != nil {
		return nil, err
	}
	found := map[base.GenerationID]bool{}
	for _, o := range objects {
		dir, _, ok := strings.Cut(o.Name, "/")
		id, err := base.ParseGenerationID(dir)
		if ok && err == nil && id != 0 {
			found[id] = true
		}
	}
	if len(found) > maxGenerations {
		return nil, fmt.Errorf("%s has more than %d generations; delete the directories of old ones", r, maxGenerations)
	}
	return slices.Sorted(maps.Keys(found)), nil
}

// Catalog reads every generation. Objects outside the generations' directories are ignored.
func (r *Repository) Catalog(ctx context.Context) (*Catalog, error) {
	ids, err := r.GenerationIDs(ctx)
	if err != nil {
		return nil, err
	}
	c := &Catalog{}
	for _, id := range ids {
		g, err := r.Generation(ctx, id)
		if err != nil {
			return nil, err
		}
		c.Generations = append(c.Generations, g)
	}
	slices.SortStableFunc(c.Generations, func(a, b *Generation) int { return cmp.Compare(a.began(), b.began()) })
	return c, nil
}

// LaterGenerations returns the generations that were started from the given one, or were added to the repository
// after it. It reads only their descriptions, and ignores those that are damaged or not authentic.
func (r *Repository) LaterGenerations(ctx context.Context, id base.GenerationID) ([]base.GenerationID, error) {
	ids, err := r.GenerationIDs(ctx)
	if err != nil {
		return nil, err
	}
	var later []base.GenerationID
	for _, other := range ids {
		if other == id {
			continue
		}
		var d Description
		_, err := r.getHeader(ctx, path.Join(other.String(), descriptionName), &d)
		if _, damaged := errors.AsType[*DamagedError](err); damaged {
			continue
		}
		if err != nil {
			return nil, err
		}
		if _, found := d.Found[id]; found || d.Parent == id {
			later = append(later, other)
		}
	}
	return later, nil
}

// Find returns the generation with the given ID, or nil if there is none.
func (c *Catalog) Find(id base.GenerationID) *Generation {
	for _, g := range c.Generations {
		if g.ID == id {
			return g
		}
	}
	return nil
}

// Generation lists one generation and reads the headers of its objects. The result is empty if the generation does
// not exist. Damage is reported in the result; an error means that the store could not be read.
func (r *Repository) Generation(ctx context.Context, id base.GenerationID) (*Generation, error) {
	g, err := r.readGeneration(ctx, id)
	if err == nil && g.Err() != nil {
		// A listing is not atomic, so a concurrent merge or deletion can look like a missing file.
		return r.readGeneration(ctx, id)
	}
	return g, err
}

// headerReaders is the number of headers that are fetched at the same time.
const headerReaders = 8

// scanned is the result of reading the header of one object.
type scanned struct {
	description *Description
	manifest    *Manifest
	log         *Log
	signed      bool
	damage      *DamagedError
}

func (r *Repository) readGeneration(ctx context.Context, id base.GenerationID) (*Generation, error) {
	g := &Generation{ID: id}
	// The heartbeat is read first, so that every file that it mentions is in the listing.
	heartbeat := new(Heartbeat)
	signed, err := r.getHeader(ctx, path.Join(id.String(), heartbeatName), heartbeat)
	heartbeatDamage, damaged := errors.AsType[*DamagedError](err)
	switch {
	case err == nil:
		g.Heartbeat, g.Unverified = heartbeat, signed && r.key == nil
	case !damaged:
		return nil, err
	}

	objects, err := r.store.List(ctx, id.String()+"/")
	if err != nil {
		return nil, err
	}
	objects = slices.DeleteFunc(objects, func(o Object) bool { return strings.HasSuffix(o.Name, unfinished) })
	r.forgetDeleted(id, objects)
	headers := make([]scanned, len(objects))
	var readers errgroup.Group
	readers.SetLimit(headerReaders)
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for i := 0; i < len(objects) && reading.Err() == nil; i++ {
		readers.Go(func() error {
			if err := r.scan(reading, objects[i], &headers[i]); err != nil {
				stop(err)
			}
			return nil
		})
	}
	_ = readers.Wait() // The first error is the cause of the cancellation.
	if err := context.Cause(reading); err != nil {
		return nil, err
	}

	r.collect(g, objects, headers)
	if damaged && (heartbeatDamage.Err != errMissing || len(g.Logs) > 0) {
		// Without the heartbeat, there is no telling whether the newest files are missing too.
		g.Problems = append(g.Problems, Problem{heartbeatDamage, math.MaxUint64})
	}
	g.link()
	return g, nil
}

// forgetDeleted drops what is cached about a generation's objects that no longer exist.
func (r *Repository) forgetDeleted(id base.GenerationID, existing []Object) {
	exists := map[Object]bool{}
	for _, o := range existing {
		exists[o] = true
	}
	prefix := id.String() + "/"
	deleted := func(o Object) bool { return !exists[o] && strings.HasPrefix(o.Name, prefix) }
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.logs, func(o Object, _ *Log) bool { return deleted(o) })
	maps.DeleteFunc(r.damaged, func(o Object, _ error) bool { return deleted(o) })
}

// scan reads the header of an object, if its name says that it has one.
func (r *Repository) scan(ctx context.Context, o Object, s *scanned) (err error) {
	switch parts := strings.Split(o.Name, "/"); {
	case len(parts) == 2 && parts[1] == descriptionName:
		s.description = new(Description)
		s.signed, err = r.getHeader(ctx, o.Name, s.description)
	case len(parts) == 4 && parts[1] == baseDir && parts[3] == manifestName:
		s.manifest = new(Manifest)
		s.signed, err = r.getHeader(ctx, o.Name, s.manifest)
	case len(parts) == 3 && parts[1] == logDir:
		s.log, err = r.readLogHeader(ctx, o)
		s.signed = err == nil && s.log.signed
		if err == nil && r.signedOnly && !s.signed {
			err = &DamagedError{o.Name, errUnsigned}
		}
	}
	if damage, ok := errors.AsType[*DamagedError](err); ok {
		*s = scanned{damage: damage}
		return nil
	}
	return err
}

// collect sorts the objects of a generation into its description, bases, log files and problems.
func (r *Repository) collect(g *Generation, objects []Object, headers []scanned) {
	r.mu.Lock()
	damaged := maps.Clone(r.damaged)
	r.mu.Unlock()
	unexplained := map[string]Object{}
	var bases []*Base
	for i, o := range objects {
		s := headers[i]
		g.Unverified = g.Unverified || s.signed && r.key == nil
		switch {
		case s.damage != nil:
			g.addProblem(o.Name, s.damage.Err)
		case s.description != nil:
			g.Description = s.description
		case s.manifest != nil:
			dir := path.Dir(o.Name)
			bases = append(bases, &Base{*s.manifest, dir, Object{Name: snapshotOf(dir, s.signed)}})
		case s.log != nil && damaged[o] != nil:
			g.addProblem(o.Name, damaged[o])
		case s.log != nil:
			g.Logs = append(g.Logs, s.log)
		default:
			unexplained[o.Name] = o
		}
	}
	delete(unexplained, path.Join(g.ID.String(), heartbeatName))

	for _, b := range bases {
		o, found := unexplained[b.snapshot.Name]
		delete(unexplained, o.Name)
		b.snapshot.Bytes = o.Bytes
		switch {
		case !b.Complete && g.Heartbeat != nil && g.Heartbeat.lists(b):
			g.addProblem(path.Join(b.Name, manifestName), errors.New("it was replaced by an earlier version"))
		case !b.Complete || !found && g.Heartbeat != nil && !g.Heartbeat.lists(b):
			g.incomplete = append(g.incomplete, b)
		case !found:
			g.addProblem(b.snapshot.Name, errMissing)
		case o.Bytes != b.StoredBytes:
			g.addProblem(o.Name, fmt.Errorf("it has %d bytes, but its manifest says %d", o.Bytes, b.StoredBytes))
		case damaged[o] != nil:
			g.addProblem(o.Name, damaged[o])
		default:
			g.Bases = append(g.Bases, b)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unexplained)) {
		g.addProblem(name, errors.New("it belongs to no backup, or its manifest is missing or damaged"))
	}
	g.findMissing(objects, bases)
}

// findMissing reports the description and the bases that should exist but do not.
func (g *Generation) findMissing(objects []Object, bases []*Base) {
	description := path.Join(g.ID.String(), descriptionName)
	if len(objects) > 0 && !slices.ContainsFunc(objects, func(o Object) bool { return o.Name == description }) {
		g.addProblem(description, errMissing)
	}
	if g.Heartbeat == nil {
		return
	}
	complete := map[string]bool{}
	for _, b := range bases {
		complete[path.Base(b.Name)] = b.Complete
	}
	for _, name := range g.Heartbeat.Bases {
		if !complete[name] {
			g.addProblem(path.Join(g.ID.String(), baseDir, name, manifestName), errMissing)
		}
	}
}

// addProblem records a problem, unless the object already has one.
func (g *Generation) addProblem(name string, err error) {
	const searched = 1000 // Beyond this many problems, duplicates are not worth a quadratic search.
	if len(g.Problems) < searched && slices.ContainsFunc(g.Problems, func(p Problem) bool { return p.Name == name }) {
		return
	}
	g.Problems = append(g.Problems, Problem{&DamagedError{name, err}, claimedIndex(name)})
}

// maxReported is how many gaps and problems an error lists.
const maxReported = 10

// Err returns an error that lists the generation's problems and gaps, or nil if there are none. It knows of damage
// inside a file only if the Repository has read that file in full.
func (g *Generation) Err() error {
	var all []error
	for _, p := range g.Problems {
		all = append(all, p.DamagedError)
	}
	for _, gap := range g.Gaps {
		all = append(all, errors.New(gap.String()))
	}
	return joinSome(all)
}

// joinSome is like errors.Join, but only counts the errors beyond maxReported.
func joinSome(all []error) error {
	if more := len(all) - maxReported; more > 0 {
		all = append(all[:maxReported:maxReported], fmt.Errorf("and %d more", more))
	}
	return errors.Join(all...)
}

// Absent reports whether the repository has neither a description nor a usable base of the generation. Other files
// do not count, because an upload that was under way when a disk was unmounted can leave one in the mount point.
func (g *Generation) Absent() bool {
	damaged := slices.ContainsFunc(g.Problems, func(p Problem) bool {
		return p.Name == path.Join(g.ID.String(), descriptionName) && p.Err != errMissing
	})
	return g.Description == nil && !damaged && len(g.Bases) == 0
}

// NewestBase returns the complete base that was taken last, or nil if there is none.
func (g *Generation) NewestBase() *Base {
	if len(g.Bases) == 0 {
		return nil
	}
	return g.Bases[len(g.Bases)-1]
}

// began returns the earliest time that the generation mentions, or 0 if it mentions none.
func (g *Generation) began() Millis {
	var times []Millis
	if g.Description != nil {
		times = append(times, MillisOf(g.Description.Began))
	}
	for _, b := range g.Bases {
		times = append(times, b.Position.Time)
	}
	for _, l := range g.Logs {
		times = append(times, l.Earliest)
	}
	if len(times) == 0 {
		return 0
	}
	return slices.Min(times)
}

// Progress returns a value that changes whenever the cluster of g writes to the repository.
func (g *Generation) Progress() Progress {
	p := Progress{Index: g.Newest.Index}
	if g.Heartbeat != nil {
		p.Heartbeats = g.Heartbeat.Count
	}
	return p
}

// silentSince reports whether g has written nothing since the later generation was added to the repository.
func (g *Generation) silentSince(later *Generation) bool {
	if g.Description == nil || later.Description == nil {
		return false
	}
	found, ok := later.Description.Found[g.ID]
	return ok && (g.Progress() == found || g.Expired())
}

// Expired reports whether a later generation has applied its retention policy to g, so that only bases remain.
func (g *Generation) Expired() bool { return g.Heartbeat != nil && g.Heartbeat.Expired }
