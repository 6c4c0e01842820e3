package traffic

import "hash/maphash"

const (
	sketchSize = 512
	// maxKeyBytes is how many bytes of a key are kept. Longer keys that share this prefix count as one key.
	maxKeyBytes = 256
)

// sketch finds the keys that use the most CPU time, in constant memory ("Space-Saving", Metwally,
// Agrawal, El Abbadi 2005). A key without a counter takes over a low-ranked counter and inherits its
// rank. As a result, any key with more than about 1/512 of the total time has a counter, and its counts
// are too low by at most about that much. Counts are never too high.
type sketch struct {
	seed   maphash.Seed
	byHash map[uint64]int // a map of strings would allocate for each new key
	// A counter's rank is the total CPU time, in nanoseconds, of all keys that have used it.
	ranks    [sketchSize]int64
	counters [sketchSize]counter
	// The search for a low rank resumes at index s.next and accepts any rank up to s.low.
	next int
	low  int64
}

type counter struct {
	hash   uint64
	key    []byte
	counts counts // since the key took over the counter
}

func newSketch() *sketch {
	// An oversized map does not need to be cleaned up after deletions.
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
// That is usually the next counter. A heap that finds the exact minimum was much slower in BenchmarkCount.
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

// collect adds the sketch's counts to the given rows. It omits keys that inherited most of their rank from
// other keys.
func (s *sketch) collect(to rows) {
	for _, i := range s.byHash {
		if c := &s.counters[i]; 2*c.counts[cpuNanos] >= s.ranks[i] {
			to.get(string(c.key)).add(&c.counts)
		}
	}
}
