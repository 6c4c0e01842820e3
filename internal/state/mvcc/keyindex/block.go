package keyindex

import (
	"bytes"
	"encoding/binary"
)

// block is the common header of a sorted set of keys. It is used by the keys type in inner nodes and by the
// dir type in leaves. A block is immutable once its node is frozen, so a node and its copies share it.
//
//	+---+------+--------+----------+-----
//	| n | plen | prefix | n x head | ...
//	+---+------+--------+----------+-----
//	  4    4     plen     4 each
//
// The prefix is common to all keys, and the rest of each key is called its suffix. A head is the first four
// bytes of a suffix, big endian and padded with zeros. A search compares the heads, which are adjacent in
// memory, and reads suffixes only where heads are equal. All other integers are little endian.
//
// A nil block has no keys.
type block []byte

const (
	blockHeader = 8 // n and plen
	headBytes   = 4
)

// newBlock returns a block of the given size with its header filled in.
func newBlock(size, n, plen int) block {
	b := make(block, size)
	binary.LittleEndian.PutUint32(b, uint32(n))
	binary.LittleEndian.PutUint32(b[4:], uint32(plen))
	return b
}

func (b block) count() int {
	if len(b) == 0 {
		return 0
	}
	return int(binary.LittleEndian.Uint32(b))
}

func (b block) prefixLen() int { return int(binary.LittleEndian.Uint32(b[4:])) }

func (b block) prefix() []byte {
	to := blockHeader + b.prefixLen()
	return b[blockHeader:to:to]
}

func (b block) head(i int) uint32 {
	return binary.LittleEndian.Uint32(b[blockHeader+b.prefixLen()+headBytes*i:])
}

// narrow searches the heads for the given key. Keys before index lo are less than that key, and keys from
// index hi on are greater. The rest result is the given key without the prefix; the keys between lo and hi
// have the same head as it does.
func (b block) narrow(key []byte) (lo, hi int, rest []byte) {
	n := b.count()
	if n == 0 {
		return 0, 0, nil
	}
	prefix := b.prefix()
	if len(key) < len(prefix) || string(key[:len(prefix)]) != string(prefix) {
		if bytes.Compare(key, prefix) < 0 {
			return 0, 0, nil
		}
		return n, n, nil
	}
	rest = key[len(prefix):]
	want := headOf(rest)
	heads := b[blockHeader+len(prefix):][:headBytes*n]
	lo = headsBelow(heads, 0, want)
	if lo == n || binary.LittleEndian.Uint32(heads[headBytes*lo:]) != want {
		return lo, lo, rest
	}
	hi = lo + 1
	if hi < n && binary.LittleEndian.Uint32(heads[headBytes*hi:]) == want {
		hi = n
		if want+1 != 0 {
			hi = headsBelow(heads, lo, want+1)
		}
	}
	return lo, hi, rest
}

// headsBelow returns the index of the first head at or after lo that is >= want.
func headsBelow(heads []byte, lo int, want uint32) int {
	hi := len(heads) / headBytes
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		if binary.LittleEndian.Uint32(heads[headBytes*mid:]) < want {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// headOf returns the head of a suffix. If a < b, then head(a) <= head(b). Different suffixes, such as "a"
// and "a\x00", may have equal heads.
func headOf(s []byte) uint32 {
	if len(s) >= headBytes {
		return binary.BigEndian.Uint32(s)
	}
	var h uint32
	for i := range s {
		h |= uint32(s[i]) << (24 - 8*i)
	}
	return h
}
