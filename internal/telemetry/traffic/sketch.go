package traffic

import "hash/maphash"

const (
	sketchSize = 512
	// maxKeyBytes is how much of a key is kept. Longer keys with the same start count as one.
	maxKeyBytes = 256
)

// sketch finds the keys with the most processor time in constant memory ("Space-Saving", Metwally,
// Agrawal, El Abbadi 2005). A key without a counter takes over one of a low rank, and keeps
// that rank. So a key with more than about 1/512 of the time has a counter, and about that much at
// most is missing from its counts. No count is too high.
type sketch struct {
	seed   maphash.Seed
	byHash map[uint64]int // a map of strings would allocate for each new key
	// The rank of a counter is the nanoseconds of all keys that had it.
	ranks    [sketchSize]int64
	counters [sketchSize]counter
	// The search for a low rank goes on at next. Ranks up to low will do.
	next int
	low  int64
}

type counter struct {
	hash   uint64
	key    []byte
	counts counts // since the key has the counter
}

func newSketch() *sketch {
	// A map with much room needs no cleaning after deletions.
	return &sketch{seed: maphash.MakeSeed(), byHash: make(map[uint64]int, 4*sketchSize)}
}

func (s *sketch) add(key []byte, n *counts) {
	hash := maphash.Bytes(s.seed, key)
	i, ok := s.byHash[hash]
	if !ok {
		i = s.lowRank()
		c := &s.counters[i]
		delete(s.byHash, c.hash)
		*c = counter{hash: hash, key: append(c.key[:0], key...)}
		s.byHash[hash] = i
	}
	s.counters[i].counts.add(n)
	s.ranks[i] += n[cpuNanos]
}

// lowRank returns a counter whose rank is not above the average, and at most an eighth above the lowest.
// That is usually the next one. A heap, for the very lowest, took much longer in BenchmarkCount.
func (s *sketch) lowRank() int {
	for {
		for ; s.next < sketchSize; s.next++ {
			if s.ranks[s.next] <= s.low {
				return s.next
			}
		}
		lowest, sum := s.ranks[0], int64(0)
		for _, rank := range &s.ranks {
			lowest, sum = min(lowest, rank), sum+rank
		}
		s.next, s.low = 0, min(lowest+lowest/8, sum/sketchSize)
	}
}

// collect adds the counts to rows. It leaves out keys that have most of their rank from other keys.
func (s *sketch) collect(to rows) {
	for _, i := range s.byHash {
		if c := &s.counters[i]; 2*c.counts[cpuNanos] >= s.ranks[i] {
			to.get(string(c.key)).add(&c.counts)
		}
	}
}
