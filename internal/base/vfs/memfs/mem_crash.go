package memfs

import (
	"maps"
	"math/rand/v2"
	"slices"

	"keelson/internal/base/vfs"
)

// CrashMode determines what happens to changes that are not yet durable when the power is lost.
type CrashMode uint8

const (
	// CrashRandom decides at random, based on the seed. Each directory change is kept or lost. The unsynced
	// bytes of a file are all lost, all kept, kept up to some sector, or kept in a random subset of sectors.
	CrashRandom CrashMode = iota
	// CrashLose loses all unsynced changes.
	CrashLose
	// CrashKeep keeps all unsynced changes.
	CrashKeep
	// CrashKill ends only the process. All changes are kept, but they are still not durable: the next
	// crash may lose them.
	CrashKill
)

func (c CrashMode) String() string {
	switch c {
	case CrashLose:
		return "lose"
	case CrashKeep:
		return "keep"
	case CrashKill:
		return "kill"
	}
	return "random"
}

// Crash cuts the power and returns the disk as it is found after a reboot.
func (m *Mem) Crash(mode CrashMode, seed uint64) *Mem {
	m.PowerOff()
	return m.CrashClone(mode, seed)
}

// CrashClone returns the disk as it would be if the power were lost now, without changing m. On the
// new disk, no file is open or locked, and everything is durable unless mode is CrashKill. SetQuota and
// KeepFull carry over, but OnOp, OnWrite and StopAfter do not. seed is used by CrashRandom: the same
// calls and the same seed produce the same disk.
func (m *Mem) CrashClone(mode CrashMode, seed uint64) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	clone := &Mem{noMap: m.noMap, quota: m.quota, isFull: m.isFull, stopAfter: -1}
	if mode == CrashKill {
		copies := map[*memNode]*memNode{nil: nil}
		clone.root = clone.copyNode(m.root, copies)
		for _, op := range m.pending {
			var changes []nameChange
			for _, c := range op.changes {
				changes = append(changes, nameChange{clone.copyNode(c.dir, copies), c.base, clone.copyNode(c.node, copies)})
			}
			clone.pending = append(clone.pending, nameOp{changes})
		}
		return clone
	}
	rng := rand.New(rand.NewPCG(seed, uint64(mode)))
	names := m.survivingNamesLocked(mode, rng)
	clone.root = clone.adopt(m.root, names, mode, rng)
	return clone
}

// copyNode copies the live and durable states of n and its descendants to the new disk.
func (m *Mem) copyNode(n *memNode, copies map[*memNode]*memNode) *memNode {
	if c, ok := copies[n]; ok {
		return c
	}
	c := *n
	copies[n] = &c
	c.opens, c.holder = 0, nil
	c.names, c.durableNames = maps.Clone(n.names), maps.Clone(n.durableNames)
	for _, names := range []map[string]*memNode{c.names, c.durableNames} {
		for name, below := range names {
			names[name] = m.copyNode(below, copies)
		}
	}
	c.live.pages, c.durable.pages, c.dirty = maps.Clone(n.live.pages), maps.Clone(n.durable.pages), maps.Clone(n.dirty)
	for i := range c.dirty {
		if p := c.live.pages[i]; p != nil { // dirty pages are modified in place, so they cannot be shared
			own := *p
			c.live.pages[i] = &own
		}
	}
	if c.linked && !c.isDir {
		m.used += c.live.charged()
	}
	return &c
}

// namesAfter maps each directory to the entries that it has after the crash.
type namesAfter map[*memNode]map[string]*memNode

// The of method returns the entries of dir, which are initially its durable entries.
func (a namesAfter) of(dir *memNode) map[string]*memNode {
	if a[dir] == nil {
		a[dir] = maps.Clone(dir.durableNames)
	}
	return a[dir]
}

// survivingNamesLocked applies the pending changes that reached the disk to the durable names. Any subset
// of the changes may be lost. That is harsher than a journaling file system, so code that is correct
// here is correct there as well.
func (m *Mem) survivingNamesLocked(mode CrashMode, rng *rand.Rand) namesAfter {
	after := namesAfter{}
	for _, op := range m.pending {
		if mode == CrashLose || mode == CrashRandom && rng.IntN(2) == 0 {
			continue
		}
		for _, c := range op.changes {
			if c.node == nil {
				delete(after.of(c.dir), c.base)
				continue
			}
			// If this rename survived but an earlier rename of the same node was lost, the node must not end up
			// with two names.
			m.unnameLocked(after, c.node)
			after.of(c.dir)[c.base] = c.node
		}
	}
	return after
}

// unnameLocked removes n from the given post-crash state wherever a pending change touches one of
// its names.
func (m *Mem) unnameLocked(after namesAfter, n *memNode) {
	for _, op := range m.pending {
		for _, c := range op.changes {
			names := after.of(c.dir)
			if names[c.base] == n {
				delete(names, c.base)
			}
		}
	}
}

// adopt copies what survives of n, and of the nodes below it, to the new disk. It visits names in sorted
// order, so that the result depends only on the seed.
func (m *Mem) adopt(n *memNode, names namesAfter, mode CrashMode, rng *rand.Rand) *memNode {
	if !n.isDir {
		c := n.survive(mode, rng)
		m.used += c.charged()
		return &memNode{
			live:    c,
			durable: content{size: c.size, reserved: c.reserved, pages: maps.Clone(c.pages)},
			dirty:   map[int64]struct{}{},
			linked:  true,
		}
	}
	dir := newMemDir()
	dir.volume = n.volume
	below := names.of(n)
	for _, name := range slices.Sorted(maps.Keys(below)) {
		dir.names[name] = m.adopt(below[name], names, mode, rng)
	}
	dir.durableNames = maps.Clone(dir.names)
	return dir
}

// survive returns the content of a file after a crash.
func (n *memNode) survive(mode CrashMode, rng *rand.Rand) content {
	unsynced := len(n.dirty) > 0 || n.live.size != n.durable.size || n.live.reserved != n.durable.reserved
	if !unsynced {
		return content{n.durable.size, n.durable.reserved, maps.Clone(n.durable.pages)}
	}
	switch mode {
	case CrashLose:
		return n.mix(n.durable.size, func(int64) bool { return false })
	case CrashKeep:
		return n.mix(n.live.size, func(int64) bool { return true })
	}
	size := n.durable.size
	switch rng.IntN(3) {
	case 0:
		size = n.live.size
	case 1: // a growing file may keep only part of its new length
		if grown := n.live.size - n.durable.size; grown > 0 {
			size += rng.Int64N(grown + 1)
		}
	}
	switch rng.IntN(4) {
	case 0:
		return n.mix(size, func(int64) bool { return false })
	case 1:
		return n.mix(size, func(int64) bool { return true })
	case 2:
		end := rng.Int64N(n.live.size/sectorBytes + 2)
		return n.mix(size, func(s int64) bool { return s < end })
	}
	return n.mix(size, func(int64) bool { return rng.IntN(2) == 0 })
}

// mix returns file contents of the given size. Each sector comes from the live state if the keep function
// returns true for it, and from the durable state otherwise. Sectors past the end of the live file always
// come from the durable state, because a truncation that was lost has removed no bytes.
func (n *memNode) mix(size int64, keep func(sector int64) bool) content {
	c := content{size: size, reserved: n.durable.reserved, pages: maps.Clone(n.durable.pages)}
	if size == n.live.size {
		c.reserved = n.live.reserved
	}
	for _, i := range slices.Sorted(maps.Keys(n.dirty)) {
		var fresh page
		if old := n.durable.pages[i]; old != nil {
			fresh = *old
		}
		for s := i * sectorsPerPage; s < (i+1)*sectorsPerPage; s++ {
			if s*sectorBytes >= n.live.size || !keep(s) {
				continue
			}
			dst := fresh[s%sectorsPerPage*sectorBytes:][:sectorBytes]
			clear(dst)
			copy(dst, n.live.sector(s))
		}
		if fresh == (page{}) {
			delete(c.pages, i)
		} else {
			c.pages[i] = &fresh
		}
	}
	return c.cut()
}

// cut discards the bytes past the end of the file, so that they read as zeros if the file grows.
func (c content) cut() content {
	for i := range c.pages {
		if i >= pagesFor(c.size) {
			delete(c.pages, i)
		}
	}
	last, in := c.size/pageBytes, c.size%pageBytes
	if old := c.pages[last]; old != nil && in != 0 {
		fresh := *old
		clear(fresh[in:])
		c.pages[last] = &fresh
	}
	c.reserved = min(c.reserved, pagesFor(c.size))
	return c
}

// commitNamesLocked makes all pending name changes in dir durable. If such a change also involves another
// directory, that directory's earlier changes become durable too, so that an older change is never
// applied after a newer one.
func (m *Mem) commitNamesLocked(dir *memNode) {
	dirs := map[*memNode]bool{dir: true}
	commit := make([]bool, len(m.pending))
	for i := len(m.pending) - 1; i >= 0; i-- {
		for _, c := range m.pending[i].changes {
			commit[i] = commit[i] || dirs[c.dir]
		}
		if commit[i] {
			for _, c := range m.pending[i].changes {
				dirs[c.dir] = true
			}
		}
	}
	var rest []nameOp
	for i, op := range m.pending {
		if !commit[i] {
			rest = append(rest, op)
			continue
		}
		for _, c := range op.changes {
			if c.node == nil {
				delete(c.dir.durableNames, c.base)
			} else {
				c.dir.durableNames[c.base] = c.node
			}
		}
	}
	m.pending = rest
}

// Corrupt XORs the byte at offset off with mask, in both the live and the durable state, to simulate a
// failing drive.
func (m *Mem) Corrupt(name string, off int64, mask byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.lookupLocked(name)
	if err == nil && (n.isDir || off < 0 || off >= n.live.size) {
		err = errOutOfFile
	}
	if err != nil {
		return vfs.PathError("corrupt", name, err)
	}
	i, at := off/pageBytes, off%pageBytes
	durable := n.durable.pages[i] != nil
	m.used -= n.live.charged()
	n.ownPage(i)
	m.used += n.live.charged()
	n.live.pages[i][at] ^= mask
	if durable {
		fresh := *n.durable.pages[i]
		fresh[at] ^= mask
		n.durable.pages[i] = &fresh
	}
	return nil
}

// CutShort truncates a file to the given size, in both the live and the durable state, to simulate a damaged
// file system.
// Unlike File.Truncate, it does not count as a call and does not need a sync.
func (m *Mem) CutShort(name string, size int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.lookupLocked(name)
	if err == nil && (n.isDir || size < 0 || size >= n.live.size) {
		err = errOutOfFile
	}
	if err != nil {
		return vfs.PathError("cut", name, err)
	}
	m.used -= n.live.charged()
	n.truncate(size)
	m.used += n.live.charged()
	n.durable.size = min(n.durable.size, size)
	n.durable = n.durable.cut()
	return nil
}
