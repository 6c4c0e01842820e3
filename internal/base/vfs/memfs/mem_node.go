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

	// Directories: base name to node. Mem.pending has the changes of names that are not durable.
	names        map[string]*memNode
	durableNames map[string]*memNode
	volume       uint64 // names below it are on the same volume, unless another one is mounted there

	// Files: pages that both states share are never changed in place. So the disks after a crash
	// may share them, too.
	live    content
	durable content
	dirty   map[int64]struct{} // pages in which the two states may differ

	linked bool     // has a live name
	opens  int      // open handles; the space is released without names and handles
	holder *memFile // has the lock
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

// truncate sets the live length. If the file grows again, it has zeros there.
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

// content is the content of a file. Missing pages are zeros.
type content struct {
	size     int64
	reserved int64 // pages below this number use space, written or not
	pages    map[int64]*page
}

// pagesFor returns the number of pages for size bytes.
func pagesFor(size int64) int64 { return (size + pageBytes - 1) / pageBytes }

// readAt copies the bytes at off and returns their number.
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

// charged returns the number of pages that use space: the reserved ones and the written ones after
// them.
func (c *content) charged() int64 {
	n := c.reserved
	for i := range c.pages {
		if i >= c.reserved {
			n++
		}
	}
	return n
}

// sector returns sector s; nil is zeros.
func (c *content) sector(s int64) []byte {
	pg := c.pages[s/sectorsPerPage]
	if pg == nil {
		return nil
	}
	at := s % sectorsPerPage * sectorBytes
	return pg[at : at+sectorBytes]
}

const sectorsPerPage = pageBytes / sectorBytes
