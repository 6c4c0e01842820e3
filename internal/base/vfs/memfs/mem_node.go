package memfs

import "slices"

// Files are stored in pages, but a crash loses data by sector. A page is the unit of allocation, like an
// ext4 block. A sector is the unit that a drive writes atomically.
const (
	pageBytes   = 4096
	sectorBytes = 512
)

type page [pageBytes]byte

// memNode is a file or a directory of a Mem, guarded by Mem.mu. It has two states: the live one,
// which calls use, and the durable one, which survives every crash.
type memNode struct {
	isDir bool

	// For directories, these map base names to nodes. Mem.pending lists the changes that are not yet durable.
	names        map[string]*memNode
	durableNames map[string]*memNode
	volume       uint64 // descendants are on the same volume, except below another mount point

	// For files, these hold the contents. A page that both states share is never modified in place, so the
	// disks that a crash produces can share it too.
	live    content
	durable content
	dirty   map[int64]struct{} // pages in which the two states may differ

	linked bool     // whether the node has a name in the live state
	opens  int      // number of open handles; space is released once no name or handle is left
	holder *memFile // the handle that holds the lock
}

func newMemDir() *memNode {
	return &memNode{
		isDir:        true,
		names:        map[string]*memNode{},
		durableNames: map[string]*memNode{},
		linked:       true,
	}
}

func newMemFile() *memNode {
	return &memNode{
		live:    content{pages: map[int64]*page{}},
		durable: content{pages: map[int64]*page{}},
		dirty:   map[int64]struct{}{},
	}
}

// sortedNames returns the live names of a directory.
func (n *memNode) sortedNames() []string {
	names := make([]string, 0, len(n.names))
	for name := range n.names {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// sync makes the content durable.
func (n *memNode) sync() {
	for i := range n.dirty {
		if p, ok := n.live.pages[i]; ok {
			n.durable.pages[i] = p
		} else {
			delete(n.durable.pages, i)
		}
	}
	clear(n.dirty)
	n.durable.size, n.durable.reserved = n.live.size, n.live.reserved
}

// writePage copies p into page i at offset at. The page is no longer shared after that.
func (n *memNode) writePage(i int64, at int, p []byte) {
	n.ownPage(i)
	copy(n.live.pages[i][at:], p)
}

// ownPage makes sure that page i exists in the live state and is not shared.
func (n *memNode) ownPage(i int64) {
	n.dirty[i] = struct{}{}
	switch old := n.live.pages[i]; {
	case old == nil:
		n.live.pages[i] = new(page)
	case old == n.durable.pages[i]:
		fresh := *old
		n.live.pages[i] = &fresh
	}
}

// truncate sets the live length. If the file grows again, the truncated range reads as zeros.
func (n *memNode) truncate(size int64) {
	for i := range n.live.pages {
		if i >= pagesFor(size) {
			delete(n.live.pages, i)
			n.dirty[i] = struct{}{}
		}
	}
	if last, in := size/pageBytes, size%pageBytes; in != 0 && n.live.pages[last] != nil {
		n.ownPage(last)
		clear(n.live.pages[last][in:])
	}
	n.live.reserved = min(n.live.reserved, pagesFor(size))
	n.live.size = size
}

// content holds the bytes of a file. Missing pages read as zeros.
type content struct {
	size     int64
	reserved int64 // pages below this number use space, written or not
	pages    map[int64]*page
}

// pagesFor returns the number of pages for size bytes.
func pagesFor(size int64) int64 { return (size + pageBytes - 1) / pageBytes }

// readAt copies the bytes at offset off into p and returns the number of bytes copied.
func (c *content) readAt(p []byte, off int64) int {
	n := 0
	for n < len(p) && off < c.size {
		i, at := off/pageBytes, off%pageBytes
		want := min(int64(len(p)-n), pageBytes-at, c.size-off)
		dst := p[n : n+int(want)]
		if pg := c.pages[i]; pg != nil {
			copy(dst, pg[at:])
		} else {
			clear(dst)
		}
		n += int(want)
		off += want
	}
	return n
}

// charged returns the number of pages that use space: all reserved pages, plus the written pages
// beyond the reserved range.
func (c *content) charged() int64 {
	n := c.reserved
	for i := range c.pages {
		if i >= c.reserved {
			n++
		}
	}
	return n
}

// sector returns the sector with index s. A nil result stands for all zeros.
func (c *content) sector(s int64) []byte {
	pg := c.pages[s/sectorsPerPage]
	if pg == nil {
		return nil
	}
	at := s % sectorsPerPage * sectorBytes
	return pg[at : at+sectorBytes]
}

const sectorsPerPage = pageBytes / sectorBytes
