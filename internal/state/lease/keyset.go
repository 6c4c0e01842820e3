package lease

import (
	"slices"
	"sort"
)

// keySet holds the keys of a lease in byte order. Revocation needs that order, and sorting 300,000
// keys at that point would delay all writes. The zero value is an empty set.
type keySet struct {
	chunks [][]string // in ascending order; no chunk is empty
	len    int
	bytes  int // total length of the keys
}

// chunkKeys is the maximum number of keys in a chunk, so a change moves at most 4 KiB.
const chunkKeys = 256

// find returns the position of key, or the position at which it would be inserted.
func (s *keySet) find(key string) (chunk, i int, found bool) {
	if s.len == 0 {
		return 0, 0, false
	}
	chunk = sort.Search(len(s.chunks)-1, func(c int) bool { return s.chunks[c+1][0] > key })
	i, found = slices.BinarySearch(s.chunks[chunk], key)
	return chunk, i, found
}

func (s *keySet) has(key string) bool {
	_, _, found := s.find(key)
	return found
}

func (s *keySet) add(key string) {
	c, i, found := s.find(key)
	if found {
		return
	}
	s.len++
	s.bytes += len(key)
	if s.len == 1 {
		s.chunks = [][]string{{key}}
		return
	}
	keys := slices.Insert(s.chunks[c], i, key)
	if len(keys) == chunkKeys {
		s.chunks = slices.Insert(s.chunks, c+1, slices.Clone(keys[chunkKeys/2:]))
		keys = slices.Clone(keys[:chunkKeys/2])
	}
	s.chunks[c] = keys
}

func (s *keySet) remove(key string) {
	c, i, found := s.find(key)
	if !found {
		return
	}
	s.len--
	s.bytes -= len(key)
	s.chunks[c] = without(s.chunks[c], i)
	if len(s.chunks[c]) == 0 {
		s.chunks = without(s.chunks, c)
	}
}

// without removes element i. Removing the first element copies nothing, which matters because ranges
// are deleted in ascending order.
func without[T any](s []T, i int) []T {
	if i > 0 {
		return slices.Delete(s, i, i+1)
	}
	clear(s[:1])
	return s[1:]
}

// all returns a non-nil copy of the keys.
func (s *keySet) all() []string {
	keys := make([]string, 0, s.len)
	for _, chunk := range s.chunks {
		keys = append(keys, chunk...)
	}
	return keys
}
