package keyindex

import (
	"encoding/binary"
	"sync"

	"keelson/internal/base"
)

// scratch holds the buffers that a scan uses to join the two parts of a key and to collect the key's
// older versions.
type scratch struct {
	key     []byte
	olds    []Old
	touched byte // keeps the compiler from removing loads
}

// scratchPool is shared by all Roots of a tree, so that a scan allocates nothing.
type scratchPool struct{ pool sync.Pool }

// maxScratch limits the size of reused buffers. A key buffer may hold this many bytes, and a buffer of older
// versions may hold half this many items.
const maxScratch = 64 << 10

func (p *scratchPool) get() *scratch {
	if s, ok := p.pool.Get().(*scratch); ok {
		return s
	}
	return &scratch{key: make([]byte, 0, 256)}
}

func (p *scratchPool) put(s *scratch) {
	if cap(s.key) <= maxScratch && cap(s.olds) <= maxScratch/2 {
		p.pool.Put(s)
	}
}

// walk calls the visit function, in order, for each leaf that has keys in [lo, hi), passing the indexes of
// those keys. If liveOnly is set, it skips subtrees without live keys. It returns false if any call does.
func walk(k child, lo, hi []byte, liveOnly bool, visit func(n *node, from, to int) bool) bool {
	n := k.n
	if n == nil || liveOnly && k.live == 0 {
		return true
	}
	from, to := n.within(lo, hi)
	if n.leaf() {
		return from >= to || visit(n, from, to)
	}
	for i := from; i < to; i++ {
		first, last := lo, hi
		if i > from {
			first = nil
		}
		if i < to-1 {
			last = nil
			_ = n.children[i+1].n.gen // prefetched while this child is visited
		}
		if !walk(n.children[i], first, last, liveOnly, visit) {
			return false
		}
	}
	return true
}

// within returns the items of a node that may be in [lo, hi).
func (n *node) within(lo, hi []byte) (from, to int) {
	to = n.items()
	if n.leaf() {
		if len(lo) > 0 {
			from, _ = n.dir().search(n.body, lo)
		}
		if hi != nil {
			to, _ = n.dir().search(n.body, hi)
		}
		return from, to
	}
	if len(lo) > 0 {
		from = n.keys().childFor(lo)
	}
	if hi != nil {
		to = n.keys().childFor(hi) + 1
	}
	return from, to
}

// Scan yields the live keys in [lo, hi) in order with their latest version,
// until yield returns false. The key is valid only until yield returns.
func (r Root) Scan(lo, hi []byte, yield func(key []byte, e Entry) bool) {
	if r.top.n == nil {
		return
	}
	tmp := r.pool.get()
	walk(r.top, lo, hi, true, func(n *node, from, to int) bool {
		keys := n.join(tmp, from, to)
		for i := from; i < to; i++ {
			key := keys.key(i)
			if !keys.slot.tombstone() && !yield(key, n.unpack(&keys.slot, i)) {
				return false
			}
		}
		return true
	})
	r.pool.put(tmp)
}

// ScanAt yields the keys in [lo, hi) that were live at revision rev, in order, with the
// revision of their version at that time, until yield returns false. The key is valid only until
// yield returns.
func (r Root) ScanAt(lo, hi []byte, rev int64, yield func(key []byte, mod base.Revision) bool) {
	if r.top.n == nil {
		return
	}
	tmp := r.pool.get()
	walk(r.top, lo, hi, false, func(n *node, from, to int) bool {
		keys := n.join(tmp, from, to)
		for i := from; i < to; i++ {
			key := keys.key(i)
			o, ok := n.atSlot(&keys.slot, i, rev)
			if ok && !o.Tombstone && !yield(key, o.Rev) {
				return false
			}
		}
		return true
	})
	r.pool.put(tmp)
}

// CountAt returns the number of keys in [lo, hi) that were live at revision rev. Unlike Count,
// it visits every key in the range.
func (r Root) CountAt(lo, hi []byte, rev int64) int64 {
	var live int64
	walk(r.top, lo, hi, false, func(n *node, from, to int) bool {
		for ; from < to; from += maxSlots {
			live += n.countAt(from, min(to, from+maxSlots), rev)
		}
		return true
	})
	return live
}

// countAt counts at most maxSlots keys of a leaf. It looks up older versions after it has read
// all slots, so that the CPU can overlap several cache misses. That cuts the time to a third.
func (n *node) countAt(from, to int, rev int64) (live int64) {
	var older [maxSlots]struct{ newest, cut recordPos }
	waits := 0
	d := n.dir()
	offsets := d.block[d.offsetsAt():]
	var s slot
	for i := from; i < to; i++ {
		offset := int(binary.LittleEndian.Uint16(offsets[offsetBytes*i:]))
		_, slotAt := recordAt(n.body, offset)
		n.readSlot(offset, slotAt, &s)
		if s.main <= rev {
			live += s.live()
		} else if newest := s.newest(); newest != 0 {
			older[waits].newest, older[waits].cut = newest, n.side.cut(i)
			waits++
		}
	}
	for _, o := range older[:waits] {
		if p, _ := n.side.floor(o.newest, rev); p != 0 && p >= o.cut && !n.side.at(p).tombstone() {
			live++
		}
	}
	return live
}

// ScanAll yields every key in [lo, hi), including tombstones, in order, with its older versions
// (ascending) and its latest version, until yield returns false. The key and olds slices are valid only
// until yield returns.
func (r Root) ScanAll(lo, hi []byte, yield func(key []byte, olds []Old, latest Entry) bool) {
	if r.top.n == nil {
		return
	}
	tmp := r.pool.get()
	walk(r.top, lo, hi, false, func(n *node, from, to int) bool {
		keys := n.join(tmp, from, to)
		for i := from; i < to; i++ {
			key := keys.key(i)
			tmp.olds = tmp.olds[:0]
			if p := keys.slot.newest(); p != 0 {
				tmp.olds = n.side.appendOlds(tmp.olds, p, i)
			}
			if !yield(key, tmp.olds, n.unpack(&keys.slot, i)) {
				return false
			}
		}
		return true
	})
	r.pool.put(tmp)
}

// joiner reassembles the keys of one leaf from their prefix and suffixes. The prefix is copied only once.
type joiner struct {
	tmp     *scratch
	n       *node
	offsets []byte
	prefix  int  // length of the prefix
	slot    slot // slot of the most recently returned key
}

const lineBytes = 64 // usual size of a cache line

// join returns a joiner for reading the keys of a leaf at indexes [from, to).
func (n *node) join(tmp *scratch, from, to int) joiner {
	// The records are in insertion order. Touching the whole body first lets the CPU overlap the
	// cache misses.
	if to-from > 4 {
		for at := 0; at < len(n.body); at += lineBytes {
			tmp.touched += n.body[at]
		}
	}
	d := n.dir()
	prefix := d.prefix()
	tmp.key = append(tmp.key[:0], prefix...)
	return joiner{tmp: tmp, n: n, offsets: d.block[d.offsetsAt():], prefix: len(prefix)}
}

// key returns key i and reads its slot. It overwrites the previous key.
func (j *joiner) key(i int) []byte {
	offset := int(binary.LittleEndian.Uint16(j.offsets[offsetBytes*i:]))
	suffix, slotAt := recordAt(j.n.body, offset)
	j.n.readSlot(offset, slotAt, &j.slot)
	j.tmp.key = append(j.tmp.key[:j.prefix], suffix...)
	return j.tmp.key
}
