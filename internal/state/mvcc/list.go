package mvcc

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

// Listing is the result of a range whose records have not been read yet, although their number and sizes are
// known. The View must be held until the last record has been read. Only one goroutine may use a Listing, and
// it can be read only once.
//
// Each record's location takes 8 bytes for as long as the response waits for its client, so a Listing
// holds a limited number of locations (see listedAtOnce) and looks up the rest as they are needed.
type Listing struct {
	// Count, More and Revision are as in RangeResult.
	Count    int64
	More     bool
	Revision int64

	bytes  int
	made   [][]byte             // keys-only elements, already encoded; used instead of the unread field
	unread revlog.PayloadReader // records still to be read
	last   []byte               // the last located key, after which the next part starts
	rest   *rest                // the elements after these; nil if there are none
}

// rest is the part of a list whose records have not been located yet.
type rest struct {
	r   *reader
	o   RangeOptions
	rev int64
	len int
}

const (
	// listedAtOnce is how many elements are located at a time. Fewer keys-only elements are located if they
	// would take more than maxBuiltBytes bytes. A sorted list is always located as a whole.
	listedAtOnce  = 64 << 10
	maxBuiltBytes = 1 << 20
)

// Sorted reports whether the range is requested in an order other than ascending by key.
func (o *RangeOptions) Sorted() bool { return o.SortTarget != TargetKey || o.SortOrder == SortDescend }

// MaxKeys returns an upper bound on the keys that a range returns at the current revision, ignoring
// its filters. It costs O(log n).
func (r *reader) MaxKeys(o RangeOptions) int64 {
	if o.CountOnly {
		return 0
	}
	n := r.count(o.KeyRange, r.rev)
	if o.Limit > 0 {
		n = min(n, o.Limit)
	}
	return n
}

// Holds estimates how many bytes of memory a range's Listing retains until it is read. It costs
// O(log n).
func (r *reader) Holds(o RangeOptions) int64 {
	const locationBytes, builtBytes = 8, 128 // sizes of a location and of a keys-only element
	n, sorted := r.MaxKeys(o), o.Sorted()
	if !sorted {
		n = min(n, listedAtOnce)
	}
	switch {
	case !o.KeysOnly:
		return n * locationBytes
	case sorted:
		return n * builtBytes
	}
	return min(n*builtBytes, maxBuiltBytes)
}

// KeysHold returns how many bytes of memory a keys-only Listing retains until it is read, given the
// total size of its elements. It refines the estimate of Holds, which does not know the key lengths.
func KeysHold(o RangeOptions, bytes int) int64 {
	switch {
	case !o.KeysOnly:
		return 0
	case o.Sorted():
		return int64(bytes)
	}
	return int64(min(bytes, maxBuiltBytes))
}

// List returns the same result as Range, but reads only the records that it needs for sorting
// and filtering.
func (r *reader) List(ctx context.Context, o RangeOptions) (*Listing, error) {
	rev, err := r.resolve(o.Revision)
	if err != nil {
		return nil, err
	}
	if o.CountOnly {
		return &Listing{Count: r.count(o.KeyRange, rev), Revision: r.rev}, nil
	}
	l, err := r.listed(ctx, &o, true, true, func(c *collector) error { return c.run(rev) })
	if err != nil || l.rest == nil {
		return l, err
	}
	l.rest.r, l.rest.rev = r, rev
	for next := l.rest; next != nil; { // add up the sizes of all parts
		part, err := next.list(ctx)
		if err != nil {
			return nil, err
		}
		l.rest.len += part.unread.Len() + len(part.made)
		l.bytes += part.bytes
		l.More, next = part.More, part.rest
	}
	return l, nil
}

// list locates the next elements.
func (t *rest) list(ctx context.Context) (*Listing, error) {
	l, err := t.r.listed(ctx, &t.o, false, true, func(c *collector) error { return c.run(t.rev) })
	if err == nil && l.rest != nil {
		l.rest.r, l.rest.rev = t.r, t.rev
	}
	return l, err
}

// listed runs a collector and returns its result. If the parts flag is set, it may return only the first part.
func (r *reader) listed(
	ctx context.Context,
	o *RangeOptions,
	exact, parts bool,
	run func(*collector) error,
) (*Listing, error) {
	c := collector{r: r, o: o, ctx: ctx, exact: exact, parts: parts, list: &locations{Locator: r.log.Locator()}}
	if err := run(&c); err != nil {
		return nil, err
	}
	l := &Listing{Count: c.count, More: c.more, Revision: r.rev, bytes: c.list.bytes, made: c.kvs, last: c.list.last}
	l.unread = r.log.Read(c.list.Locations)
	for _, kv := range l.made {
		l.bytes += wire.SizeElement(len(kv))
	}
	if c.more && c.cut {
		l.More = false
		l.rest = &rest{o: *o}
		l.rest.o.Key = append(l.last, 0)
		if o.Limit > 0 {
			l.rest.o.Limit = o.Limit - c.taken
		}
	}
	return l, nil
}

// Len returns the number of elements that are not read yet.
func (l *Listing) Len() int {
	n := len(l.made) + l.unread.Len()
	if l.rest != nil {
		n += l.rest.len
	}
	return n
}

// Bytes returns the size of all elements in a response, see wire.Elements.
func (l *Listing) Bytes() int { return l.bytes }

// Next returns the next marshaled KeyValue. The result is read-only, and valid until the next call or
// until the View is released. Next must not be called after the last element has been returned.
func (l *Listing) Next() ([]byte, error) {
	if len(l.made) == 0 && l.unread.Len() == 0 {
		if err := l.locateNext(); err != nil {
			return nil, err
		}
	}
	if len(l.made) > 0 {
		kv := l.made[0]
		l.made = l.made[1:]
		return kv, nil
	}
	kv, rev, err := l.unread.Next()
	if err != nil {
		return nil, readError(rev, err)
	}
	return kv, nil
}

// forget drops the locations of a list that was not read yet, and keeps its sizes.
func (l *Listing) forget(r *reader, o RangeOptions) {
	rev, _ := r.resolve(o.Revision) // it was resolved before
	l.rest = &rest{r: r, o: o, rev: rev, len: l.Len()}
	l.made, l.unread = nil, revlog.PayloadReader{}
}

// locateNext locates the next elements.
func (l *Listing) locateNext() error {
	if !l.rest.o.Sorted() { // a response in progress must not wait for other requests' sorts
		r := *l.rest.r
		r.walks, l.rest.r = nil, &r
	}
	next, err := l.rest.list(context.Background())
	if err != nil {
		return err
	}
	left := l.rest.len - len(next.made) - next.unread.Len()
	l.made, l.unread, l.rest = next.made, next.unread, next.rest
	if l.rest != nil {
		l.rest.len = left
	}
	return nil
}

// locations collects the locations of records instead of the records.
type locations struct {
	revlog.Locator
	bytes int    // size of the records in a response
	last  []byte // the last key before the limit
}

// locate finds the records of revs.
func (l *locations) locate(revs []base.Revision) error {
	var sizes [unreadRecords]int
	before := len(l.Locations)
	if err := l.Find(revs, sizes[:len(revs)]); err != nil {
		return readError(revs[len(l.Locations)-before], err)
	}
	for _, n := range sizes[:len(revs)] {
		l.bytes += wire.SizeElement(n)
	}
	return nil
}
