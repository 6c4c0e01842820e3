package mvcc

import (
	"bytes"
	"context"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

// Values of RangeRequest.sort_order and sort_target.
const (
	SortNone    int32 = 0
	SortAscend  int32 = 1
	SortDescend int32 = 2

	TargetKey     int32 = 0
	TargetVersion int32 = 1
	TargetCreate  int32 = 2
	TargetMod     int32 = 3
	TargetValue   int32 = 4
)

// RangeOptions are the fields of a RangeRequest that concern the key space. Zero values are the
// defaults.
type RangeOptions struct {
	base.KeyRange
	// Limit is the maximum number of keys to return. Zero or less means no limit.
	Limit int64
	// Revision is the revision to read at. Zero or less means the current revision.
	Revision   int64
	SortOrder  int32
	SortTarget int32
	KeysOnly   bool
	CountOnly  bool
	// These are inclusive bounds on the mod and create revisions. Zero means no bound.
	MinMod, MaxMod, MinCreate, MaxCreate int64
}

// RangeResult is the result of a Range.
type RangeResult struct {
	// KVs are marshaled KeyValues, ready to be copied into a response. They alias the records:
	// they are read-only, and valid until the View's Release (in a transaction: until the next
	// Publish).
	KVs [][]byte
	// Count is the number of keys in the range, regardless of limit and filters.
	Count int64
	// More reports whether the limit left out keys.
	More bool
	// Revision is the current revision of the state.
	Revision int64
}

// Range implements a RangeRequest on this state. It works in key order:
//
//	index walk -> filters -> (sort) -> limit -> records
//
// It does no more work than the request needs. With a limit, the walk ends at the first key past
// the limit, because the count comes from the index's own key counts. Filters and sorts by revision or
// version use index entries, so only returned records are read. At an older revision the walk
// covers the whole range, and create revision and version are read from the records.
//
// If ctx is canceled, a long walk ends with ctx's error.
func (r *reader) Range(ctx context.Context, o RangeOptions) (RangeResult, error) {
	rev, err := r.resolve(o.Revision)
	if err != nil {
		return RangeResult{}, err
	}
	if o.CountOnly {
		return RangeResult{Count: r.count(o.KeyRange, rev), Revision: r.rev}, nil
	}
	if o.IsSingle() && rev == r.rev {
		e, ok := r.Get(o.Key)
		return r.one(&o, e, ok)
	}
	return r.collect(ctx, &o, rev)
}

// one returns a range over a single key at the current revision, whose index entry is e.
func (r *reader) one(o *RangeOptions, e Entry, ok bool) (RangeResult, error) {
	res := RangeResult{Revision: r.rev}
	if !ok {
		return res, nil
	}
	res.Count = 1
	if o.CountOnly || !o.passesCreate(e.Create) || !o.passesMod(e.Mod.Main) {
		return res, nil
	}
	c := collector{r: r, o: o, latest: true}
	kv := c.output(o.Key, e)
	if c.err != nil {
		return RangeResult{}, c.err
	}
	res.KVs = [][]byte{kv}
	return res, nil
}

// collect runs a range at a resolved revision.
func (r *reader) collect(ctx context.Context, o *RangeOptions, rev int64) (RangeResult, error) {
	c := collector{r: r, o: o, ctx: ctx, exact: true}
	if err := c.run(rev); err != nil {
		return RangeResult{}, err
	}
	return RangeResult{KVs: c.kvs, Count: c.count, More: c.more, Revision: r.rev}, nil
}

// run collects the range at a resolved revision.
func (c *collector) run(rev int64) (err error) {
	c.plan, err = c.o.plan()
	if err != nil || c.o.IsEmpty() {
		return err
	}
	root := &c.r.root
	lo, hi := c.o.Bounds()
	if rev == c.r.rev && c.runFirst(lo, hi) {
		return c.err
	}
	defer c.releaseSlot()
	if c.plan.sort && c.plan.fetchLimit == 0 && c.r.walks != nil && root.Count(lo, hi) > shortWalk {
		c.takeSlot()
		if c.err != nil {
			return c.err
		}
	}
	c.latest = rev == c.r.rev
	if c.latest {
		c.count = root.Count(lo, hi)
		c.reserve(c.count)
		root.Scan(lo, hi, c.visit)
	} else {
		root.ScanAt(lo, hi, rev, c.visitOld)
		if c.rest != nil && c.err == nil {
			c.count += root.CountAt(c.rest, hi, rev)
		}
	}
	c.finish()
	return c.err
}

// shortWalk is the largest number of keys that are sorted or filtered without a slot in reader.walks.
const shortWalk = 10_000

// takeSlot waits for a slot in reader.walks, unless the collector already holds a slot. It may set c.err.
func (c *collector) takeSlot() {
	if c.hasSlot || c.r.walks == nil {
		return
	}
	select {
	case c.r.walks <- struct{}{}:
		c.hasSlot = true
	case <-c.ctx.Done():
		c.err = context.Cause(c.ctx)
	}
}

func (c *collector) releaseSlot() {
	if c.hasSlot {
		c.hasSlot = false
		<-c.r.walks
	}
}

// runOne is like the run method, for a single live key at the current revision whose entry is e.
func (c *collector) runOne(e Entry) (err error) {
	if c.plan, err = c.o.plan(); err != nil {
		return err
	}
	c.latest, c.count = true, 1
	c.visit(c.o.Key, e)
	c.finish()
	return c.err
}

func (o *RangeOptions) passesMod(mod int64) bool {
	return (o.MaxMod == 0 || mod <= o.MaxMod) && (o.MinMod == 0 || mod >= o.MinMod)
}

func (o *RangeOptions) passesCreate(create int64) bool {
	return (o.MaxCreate == 0 || create <= o.MaxCreate) && (o.MinCreate == 0 || create >= o.MinCreate)
}

// Filtered reports whether a revision filter is set.
func (o *RangeOptions) Filtered() bool { return o.filtersMod() || o.filtersCreate() }

func (o *RangeOptions) filtersMod() bool    { return o.MinMod != 0 || o.MaxMod != 0 }
func (o *RangeOptions) filtersCreate() bool { return o.MinCreate != 0 || o.MaxCreate != 0 }

// plan describes how a request is processed.
type plan struct {
	sort       bool // collect the keys, sort them by target, then apply the limit
	descend    bool
	fetchLimit int64 // end the walk after this many keys that pass the filters; 0 = never
}

// plan returns the plan for a request, following etcd's order of steps. With sort order NONE and no filters,
// only the first limit+1 keys are fetched, even if a target other than KEY sorts them afterward. As in etcd,
// the result is then not the top of the whole range. Without a sort, the key after the limit is only
// detected, not fetched.
func (o *RangeOptions) plan() (plan, error) {
	if o.SortOrder < SortNone || o.SortOrder > SortDescend || o.SortTarget < TargetKey || o.SortTarget > TargetValue {
		return plan{}, errs.ErrInvalidSortOption
	}
	p := plan{
		sort:    o.SortTarget != TargetKey || o.SortOrder == SortDescend,
		descend: o.SortOrder == SortDescend,
	}
	switch {
	case o.Limit <= 0:
	case !p.sort:
		p.fetchLimit = o.Limit
	case o.SortOrder == SortNone && !o.filtersMod() && !o.filtersCreate():
		p.fetchLimit = o.Limit + 1
	}
	return p, nil
}

// collector collects the keys of one range during the index walk.
type collector struct {
	r      *reader
	o      *RangeOptions
	ctx    context.Context
	plan   plan
	latest bool // whether the walk yields whole entries rather than just revisions
	// exact means that the count is needed even if it requires a longer walk. Stream chunks do not need it.
	exact bool
	list  *locations // if not nil, collects locations instead of reading records
	// The parts field allows an unsorted walk to end before the limit. The cut field records that the walk
	// did end early, provided that more keys follow.
	parts, cut bool
	made       int // bytes of elements without values

	hasSlot bool // whether the collector holds a slot in reader.walks
	visited int  // used to check ctx periodically
	count   int64
	taken   int64    // number of keys that passed the filters, if the range is not sorted
	full    bool     // fetchLimit is reached; the walk continues to the next key that passes
	more    bool     // a key beyond fetchLimit was found, which ends the walk
	rest    []byte   // first key still to be counted, when reading at an old revision
	kvs     [][]byte // result
	items   []item   // keys collected for sorting
	slab    slab     // memory of elements without values
	err     error

	// unread queues the records to be appended to kvs. Reading a few dozen at once takes half as long as
	// reading them one by one; see revlog.View.GetAll.
	unread      [unreadRecords]base.Revision
	unreadCount int // number of queued records
}

// unreadRecords is how many records are read at once: two batches of GetAll.
const unreadRecords = 64

// ctxEvery is how many keys are visited between two checks of the context, about 100 us.
const ctxEvery = 1024

// reserve allocates memory for n keys, or for the fetch limit if that is lower.
func (c *collector) reserve(n int64) {
	if c.plan.fetchLimit > 0 {
		n = min(n, c.plan.fetchLimit)
	}
	if c.o.filtersMod() || c.o.filtersCreate() {
		n = min(n, ctxEvery) // few may pass the filters
	}
	if c.parts && !c.plan.sort {
		n = min(n, listedAtOnce)
	}
	switch {
	case c.plan.sort:
		c.items = make([]item, 0, n)
	case c.list != nil && !c.o.KeysOnly:
		c.list.Locations = make([]revlog.Location, 0, n)
	default:
		c.kvs = make([][]byte, 0, n)
	}
}

// visitOld is like the visit method, for a walk at an old revision. Once only the count is still needed, the
// walk ends and the run method counts the remaining keys without building them.
func (c *collector) visitOld(key []byte, mod base.Revision) bool {
	c.count++
	proceed := c.visit(key, Entry{Mod: mod})
	if c.more && c.exact {
		c.rest = append(bytes.Clone(key), 0)
	}
	return proceed
}

// visit processes one live key of the range. It returns false to end the walk.
func (c *collector) visit(key []byte, e Entry) bool {
	c.visited++
	if c.visited%ctxEvery == 0 && c.ctx.Err() != nil {
		c.err = context.Cause(c.ctx)
	}
	if c.visited == shortWalk+1 && (c.o.filtersMod() || c.o.filtersCreate()) {
		c.takeSlot()
	}
	if c.err != nil {
		return false
	}
	if !c.passes(&e) {
		return c.err == nil
	}
	switch {
	case c.full:
		c.more = true
	case c.plan.sort:
		c.addItem(key, e)
		c.full = len(c.items) == int(c.plan.fetchLimit)
		c.more = c.full // the key after the limit was fetched
	default:
		if c.o.KeysOnly {
			kv := c.output(key, e)
			c.kvs = append(c.kvs, kv)
			c.made += len(kv)
		} else {
			c.readLater(e.Mod)
		}
		c.taken++
		c.full = c.taken == c.plan.fetchLimit
		c.cut = !c.full && c.parts && (c.taken >= listedAtOnce || c.made >= maxBuiltBytes)
		c.full = c.full || c.cut
		if c.full && c.list != nil {
			c.list.last = bytes.Clone(key)
		}
	}
	return c.err == nil && !c.more
}

// passes reports whether an entry passes the filters. At an old revision the entry contains only the revision,
// so this method reads the other fields from the record if the request needs them. It skips that read if the
// mod revision already rules out the key.
func (c *collector) passes(e *Entry) bool {
	if !c.latest {
		if !c.o.passesMod(e.Mod.Main) {
			return false
		}
		if c.o.filtersCreate() || c.needsEntry() && !c.full {
			kv := c.parsed(e.Mod)
			e.Create, e.Version = kv.CreateRevision, kv.Version
		}
	}
	return c.err == nil && c.o.passesMod(e.Mod.Main) && c.o.passesCreate(e.Create)
}

// needsEntry reports whether the result depends on create revision or version.
func (c *collector) needsEntry() bool {
	return c.fromIndex() || c.o.SortTarget == TargetVersion || c.o.SortTarget == TargetCreate
}

// fromIndex reports whether elements are built from index entries alone. As in etcd 3.7, such elements
// have no lease. With target VALUE, the record is read for sorting, so the lease is kept.
func (c *collector) fromIndex() bool { return c.o.KeysOnly && c.o.SortTarget != TargetValue }

// output returns the element of one key: the record, or a KeyValue without value.
func (c *collector) output(key []byte, e Entry) []byte {
	switch {
	case c.fromIndex():
		return c.slab.keyValue(key, e.Create, e.Mod.Main, e.Version, 0)
	case c.o.KeysOnly:
		kv := c.parsed(e.Mod)
		return c.slab.keyValue(kv.Key, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
	}
	return c.payload(e.Mod)
}

// readLater queues a record for readUnread. Elements are returned in the order in which they are queued.
func (c *collector) readLater(rev base.Revision) {
	c.unread[c.unreadCount] = rev
	c.unreadCount++
	if c.unreadCount == len(c.unread) {
		c.readUnread()
	}
}

// readUnread reads or locates the queued records.
func (c *collector) readUnread() {
	revs := c.unread[:c.unreadCount]
	c.unreadCount = 0
	switch {
	case c.err != nil || len(revs) == 0:
	case c.list != nil:
		c.err = c.list.locate(revs)
	default:
		c.kvs, c.err = c.r.payloads(c.kvs, revs)
	}
}

// payload reads a record. The first error is kept in c.err and ends the walk.
func (c *collector) payload(rev base.Revision) []byte {
	payload, err := c.r.payload(rev)
	if err != nil && c.err == nil {
		c.err = err
	}
	return payload
}

// parsed reads and decodes a record. It handles errors in the same way as the payload method.
func (c *collector) parsed(rev base.Revision) wire.KeyValueView {
	payload := c.payload(rev)
	if c.err != nil {
		return wire.KeyValueView{}
	}
	kv, err := parse(rev, payload)
	c.err = err
	return kv
}

// finish sorts the collected keys, applies the limit, and reads the records. If the range is not sorted, the
// walk has already done this work.
func (c *collector) finish() {
	c.readUnread()
	if !c.plan.sort || c.err != nil {
		return
	}
	if c.o.Limit != 1 || !onlyFirst(c.items, c.o.SortTarget, c.plan.descend) {
		sortItems(c.items, c.o.SortTarget, c.plan.descend)
	}
	if c.o.Limit > 0 && int64(len(c.items)) > c.o.Limit {
		c.items = c.items[:c.o.Limit]
		c.more = true
	}
	if c.list == nil || c.o.KeysOnly || c.o.SortTarget == TargetValue {
		c.kvs = make([][]byte, 0, len(c.items))
	}
	for i := range c.items {
		if it := &c.items[i]; it.kv == nil && !c.o.KeysOnly {
			c.readLater(it.mod)
		} else {
			c.kvs = append(c.kvs, c.outputItem(it))
		}
		if c.err != nil {
			return
		}
	}
	c.readUnread()
}

// slab allocates keys-only elements from a few blocks of memory of increasing size.
type slab struct{ b []byte }

// A slab starts small, because most responses are small, and doubles in size up to 64 KiB.
const (
	slabMin = 256
	slabMax = 64 << 10
)

func (s *slab) keyValue(key []byte, create, mod, version int64, lease base.LeaseID) []byte {
	n := wire.SizeKeyValue(key, create, mod, version, nil, lease)
	if cap(s.b)-len(s.b) < n {
		s.b = make([]byte, 0, max(n, min(max(2*cap(s.b), slabMin), slabMax)))
	}
	from := len(s.b)
	s.b = wire.AppendKeyValue(s.b, key, create, mod, version, nil, lease)
	return slices.Clip(s.b[from:])
}
