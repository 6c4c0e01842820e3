package keyindex

import (
	"bytes"
	"encoding/binary"
	"math"
)

// keys holds the separators of an inner node in one block of memory:
//
//	+-------+------------+-----------+----------+-----+
//	| block | n x head   | n x end   | suffix 0 | ... |      block: see type block
//	+-------+------------+-----------+----------+-----+
//	          4 each       4 each
//
// Each "end" field is the offset at which a suffix ends, relative to the start of the first suffix.
type keys struct{ block }

const keyOverhead = 8 // head and end of one key

func (k keys) end(n, i int) int {
	return int(binary.LittleEndian.Uint32(k.block[blockHeader+k.prefixLen()+4*(n+i):]))
}

// suffixes returns the start of the first suffix in the block.
func (k keys) suffixes() int { return blockHeader + keyOverhead*k.count() + k.prefixLen() }

// suffix returns key i without the common prefix.
func (k keys) suffix(i int) []byte {
	n := k.count()
	at, from := k.suffixes(), 0
	if i > 0 {
		from = k.end(n, i-1)
	}
	to := k.end(n, i)
	return k.block[at+from : at+to : at+to]
}

// key returns key i in two parts.
func (k keys) key(i int) splitKey { return splitKey{k.prefix(), k.suffix(i)} }

// search returns the number of keys less than the given key, and whether the key itself is present.
func (k keys) search(key []byte) (int, bool) {
	lo, hi, rest := k.narrow(key)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		switch c := bytes.Compare(k.suffix(mid), rest); {
		case c == 0:
			return mid, true
		case c < 0:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return lo, false
}

// childFor returns the index of the child that covers key. A separator is the lowest key that
// may be on its right side.
func (k keys) childFor(key []byte) int {
	i, found := k.search(key)
	if found {
		i++
	}
	return i
}

// remove returns the set without key i. The prefix stays the same until the node is packed again, even if
// the remaining keys have a longer prefix in common.
func (k keys) remove(i int) block {
	n := k.count()
	if n == 1 {
		return nil
	}
	gone := k.suffix(i)
	out := newBlock(len(k.block)-keyOverhead-len(gone), n-1, k.prefixLen())
	first := blockHeader + k.prefixLen()
	copy(out[blockHeader:first], k.block[blockHeader:])

	src, dst := first, first
	copy(out[dst:], k.block[src:src+4*i])
	copy(out[dst+4*i:], k.block[src+4*i+4:src+4*n])

	src, dst = src+4*n, dst+4*(n-1)
	copy(out[dst:], k.block[src:src+4*i])
	for j := i + 1; j < n; j++ {
		binary.LittleEndian.PutUint32(out[dst+4*j-4:], uint32(k.end(n, j)-len(gone)))
	}

	src, dst = src+4*n, dst+4*(n-1)
	at := k.end(n, i) - len(gone)
	copy(out[dst:], k.block[src:src+at])
	copy(out[dst+at:], k.block[src+at+len(gone):])
	return out
}

// pack builds a set from sorted, distinct keys. There must be at least one key.
func pack(list []splitKey) block {
	n := len(list)
	plen := commonPrefix(list)
	total := blockHeader + keyOverhead*n + plen
	for _, s := range list {
		total += s.len() - plen
	}
	if uint64(total) > math.MaxUint32 {
		panic("keyindex: the keys of one node exceed 4 GiB")
	}
	out := newBlock(total, n, plen)
	heads := blockHeader + list[0].copyRange(out[blockHeader:], 0, plen)
	at := heads + keyOverhead*n
	first := at
	for i, s := range list {
		from := at
		at += s.copyRange(out[at:], plen, s.len())
		binary.LittleEndian.PutUint32(out[heads+4*i:], headOf(out[from:at]))
		binary.LittleEndian.PutUint32(out[heads+4*(n+i):], uint32(at-first))
	}
	return out
}

// commonPrefix returns the length of the common prefix of a sorted list.
func commonPrefix(list []splitKey) int { return list[0].common(list[len(list)-1]) }
