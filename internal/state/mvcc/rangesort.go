package mvcc

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sort"

	"keelson/internal/base"
	"keelson/internal/state/mvcc/keyindex"
)

// item is one key of a sorted range. Its record is read after the limit was applied, unless
// sorting needs it.
type item struct {
	mod   base.Revision
	num   int64  // the sort key for a numeric target
	value []byte // the sort key for target VALUE; it points into kv
	// kv is set if it is known before sorting. It holds the keys-only element, or the whole record if the sort
	// target is VALUE.
	kv []byte
}

// addItem adds a key for sorting.
func (c *collector) addItem(key []byte, e Entry) {
	it := item{mod: e.Mod}
	switch c.o.SortTarget {
	case TargetVersion:
		it.num = e.Version
	case TargetCreate:
		it.num = e.Create
	case TargetMod:
		it.num = e.Mod.Main
	case TargetValue:
		it.kv = c.payload(e.Mod)
		if c.err != nil {
			return
		}
		kv, err := parse(e.Mod, it.kv)
		if err != nil {
			c.err = err
			return
		}
		it.value = kv.Value
	}
	if c.fromIndex() {
		it.kv = c.output(key, e) // the key is not valid after the walk
	}
	c.items = append(c.items, it)
}

// outputItem returns the element of a key within the limit.
func (c *collector) outputItem(it *item) []byte {
	if it.kv == nil || c.o.KeysOnly && !c.fromIndex() {
		return c.output(nil, Entry{Mod: it.mod})
	}
	return it.kv
}

// sortItems sorts items that are in key order. It must keep using sort.Sort: that sort is unstable
// but deterministic, so it leaves equal items in the same order as etcd does. Keys are unique, so for
// target KEY reversing is enough.
func sortItems(items []item, target int32, descend bool) {
	var by sort.Interface
	switch target {
	case TargetKey:
		if descend {
			slices.Reverse(items)
		}
		return
	case TargetValue:
		by = byValue(items)
	default:
		by = byNum(items)
	}
	if descend {
		by = sort.Reverse(by)
	}
	sort.Sort(by)
}

// runFirst serves a request for the oldest or newest key at the current revision without collecting
// the others. Every contender for a lock or an election makes such a request. It returns false for
// other requests, and if several keys tie for first place, because only sortItems knows their order.
func (c *collector) runFirst(lo, hi []byte) bool {
	var order keyindex.Order
	switch o := c.o; {
	case o.Limit != 1 || c.plan.fetchLimit != 0:
		return false
	case o.SortTarget == TargetCreate && !o.filtersMod():
		order = keyindex.Order{By: Create, Min: o.MinCreate, Max: o.MaxCreate}
	case o.SortTarget == TargetMod && !o.filtersCreate():
		order = keyindex.Order{By: Mod, Min: o.MinMod, Max: o.MaxMod}
	default:
		return false
	}
	order.Max, order.Descend = cmp.Or(order.Max, math.MaxInt64), c.plan.descend
	first := c.r.root.First(lo, hi, order)
	if first.Tied {
		return false
	}
	c.latest, c.count, c.more = true, c.r.root.Count(lo, hi), first.More
	if first.Found {
		c.addItem(first.Key, first.Entry)
	}
	c.finish()
	return true
}

// onlyFirst moves the item that would sort first to the front, without sorting. If another item ties with
// it, onlyFirst changes nothing and returns false, because only sortItems knows which of them comes first.
func onlyFirst(items []item, target int32, descend bool) bool {
	if len(items) == 0 || target != TargetVersion && target != TargetCreate && target != TargetMod {
		return false
	}
	first, same := 0, false
	for i := 1; i < len(items); i++ {
		switch num, best := items[i].num, items[first].num; {
		case num == best:
			same = true
		case num < best != descend:
			first, same = i, false
		}
	}
	if !same {
		items[0], items[first] = items[first], items[0]
	}
	return !same
}

type byNum []item

func (s byNum) Len() int           { return len(s) }
func (s byNum) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }
func (s byNum) Less(i, j int) bool { return s[i].num < s[j].num }

type byValue []item

func (s byValue) Len() int           { return len(s) }
func (s byValue) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }
func (s byValue) Less(i, j int) bool { return bytes.Compare(s[i].value, s[j].value) < 0 }
