package keyindex

import "unsafe"

// MemoryBytes returns approximately how much of the heap the index uses. It must not be called on the result of
// Peek. Nodes remember their size, so a call visits only the nodes that have changed since the previous call, and
// their children.
func (r Root) MemoryBytes() int64 {
	if r.top.n == nil {
		return 0
	}
	return r.top.n.memoryBytes()
}

// memoryBytes returns the size of a frozen node and of all nodes below it.
func (n *node) memoryBytes() int64 {
	if known := n.subtreeBytes.Load(); known != 0 {
		return known
	}
	own := int(unsafe.Sizeof(*n)) + cap(n.block) + cap(n.body) + arrayBytes(n.children)
	if s := n.side; s != nil {
		own += int(unsafe.Sizeof(*s)) + arrayBytes(s.leases) + cap(s.deltas) + arrayBytes(s.log) + arrayBytes(s.cuts)
	}
	total := int64(own)
	for _, c := range n.children {
		total += c.n.memoryBytes()
	}
	n.subtreeBytes.Store(total)
	return total
}

func arrayBytes[T any](s []T) int {
	var element T
	return cap(s) * int(unsafe.Sizeof(element))
}
