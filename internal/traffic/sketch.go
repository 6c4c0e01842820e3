package traffic

import (
	"container/heap"
	"hash/maphash"
)

const (
	sketchSize = 512
	// maxKeyBytes is how much of a key is kept. Longer keys with the same start count as one.
	maxKeyBytes = 256
)

// sketch finds the keys with the most processor time in constant memory ("Space-Saving", Metwally,
// Agrawal, El Abbadi 2005). A key without a counter takes over the one of the lowest rank, and keeps
// that rank. So a key with more than 1/512 of the time has a counter, and at most 1/512 of the time is
// missing from its counts.
type sketch struct {
	seed   maphash.Seed
	byHash map[uint64]*counter // a map of strings would allocate for each new key
	byRank counters
}

type counter struct {
	rank   int64 // nanoseconds of all keys that had this counter
	place  int   // in byRank
	hash   uint64
	key    []byte
	counts counts // since the key has the counter
}

func newSketch() *sketch { return &sketch{seed: maphash.MakeSeed(), byHash: map[uint64]*counter{}} }

func (s *sketch) add(key []byte, n *counts) {
	hash := maphash.Bytes(s.seed, key)
	c := s.byHash[hash]
	if c == nil {
		if len(s.byRank) < sketchSize {
			c = &counter{}
			heap.Push(&s.byRank, c)
		} else {
			c = s.byRank[0]
			delete(s.byHash, c.hash)
		}
		c.hash, c.key, c.counts = hash, append(c.key[:0], key...), counts{}
		s.byHash[hash] = c
	}
	c.counts.add(n)
	c.rank += n[cpuNanos]
	heap.Fix(&s.byRank, c.place)
}

// collect adds the counts to rows. It leaves out keys that have most of their rank from other keys.
func (s *sketch) collect(to rows) {
	for _, c := range s.byRank {
		if 2*c.counts[cpuNanos] >= c.rank {
			to.get(string(c.key)).add(&c.counts)
		}
	}
}

// counters is a heap with the lowest rank first.
type counters []*counter

func (h counters) Len() int           { return len(h) }
func (h counters) Less(i, j int) bool { return h[i].rank < h[j].rank }
func (h counters) Pop() any           { panic("traffic: counters are never removed") }

func (h counters) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].place, h[j].place = i, j
}

func (h *counters) Push(x any) {
	c := x.(*counter)
	c.place = len(*h)
	*h = append(*h, c)
}
