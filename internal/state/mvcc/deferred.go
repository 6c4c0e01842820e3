package mvcc

import "context"

// DeferredRange is a range on one state of the key space that is read after the transaction ends,
// which spares the applier from reading the records of a response. Creating it costs O(log n)
// regardless of the size of the result.
type DeferredRange struct {
	o    RangeOptions
	from reader // its log field is not set
	// For a single key we store the entry instead of the index, because keeping the index would force
	// subsequent changes to copy nodes.
	single, found bool
	entry         Entry
}

// DeferRange returns a deferred range over the transaction's current state. It must be read from a View
// that was published after the transaction and before the next CompactStep.
func (tx *Tx) DeferRange(o RangeOptions) *DeferredRange {
	r := tx.reader()
	l := &DeferredRange{o: o, from: reader{rev: r.rev, compactRev: r.compactRev}}
	if o.IsSingle() && (o.Revision <= 0 || o.Revision == r.rev) {
		l.single = true
		l.entry, l.found = tx.Get(o.Key)
	} else {
		l.from.root = tx.s.tree.Freeze()
	}
	return l
}

// DeferRange returns a deferred range over the state of v. It must be read from the same View.
func (v *View) DeferRange(o RangeOptions) *DeferredRange {
	return &DeferredRange{o: o, from: reader{root: v.root, rev: v.rev, compactRev: v.compactRev}}
}

// IsSingle reports whether the result has at most one key-value pair.
func (l *DeferredRange) IsSingle() bool { return l.single }

// Extent returns the options of the range and the result of MaxKeys for those options. It costs O(log n).
func (l *DeferredRange) Extent() (o RangeOptions, keys int) {
	if l.single {
		return l.o, 1
	}
	return l.o, int(l.from.MaxKeys(l.o))
}

// ListDeferred is like List for a deferred range. If keep is false, the Listing stores only the
// sizes, and looks its records up again when they are read.
func (v *View) ListDeferred(ctx context.Context, l *DeferredRange, keep bool) (*Listing, error) {
	r := l.from
	r.log, r.walks = v.log, v.walks
	if !l.single {
		list, err := r.List(ctx, l.o)
		if err == nil && !keep && list.Len() > 0 {
			list.forget(&r, l.o)
		}
		return list, err
	}
	if !l.found {
		return &Listing{Revision: r.rev}, nil
	}
	if l.o.CountOnly {
		return &Listing{Count: 1, Revision: r.rev}, nil
	}
	return r.listed(ctx, &l.o, true, false, func(c *collector) error { return c.runOne(l.entry) })
}
