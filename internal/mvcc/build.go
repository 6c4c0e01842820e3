package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"keelson/internal/mvcc/keyindex"
)

// The index is built in parallel, one part of the key space at a time: the versions of a part
// are sorted by key, merged with those of the index file, and loaded into leaves. The leaves
// are then joined under common inner nodes. There are more parts than processors, because parts
// differ in size, and because small ones fit into the processor's caches.
//
//	versions  . . . . . . . .      by revision, those the file does not have
//	             split at pivots, which are chosen from a sample
//	parts     [a..g) [g..m) [m..)  sort, merge with the file, load: in parallel
//	loaders     L1     L2    L3
//	tree      L1.Append(L2), .Append(L3), Tree

const (
	partsPerProc = 4
	maxParts     = 64
	// leastPart is the minimum number of versions of a part.
	leastPart = 4096
	// samplesPerPart keeps the largest part below 1.5 times the average, usually.
	samplesPerPart = 32
)

// buildIndex builds the index from the versions vs, which are all live, and from the index file
// x, which has the older ones, or is nil. An error means that x is damaged or does not fit; vs
// cannot be used again then.
func buildIndex(vs *versions, x *indexFile) (*keyindex.Tree, error) {
	weight := len(vs.all)
	if x != nil {
		weight += int(x.Keys)
	}
	parts := vs.split(pivots(vs, x, min(partsPerProc*runtime.GOMAXPROCS(0), maxParts, weight/leastPart)))
	loaders := make([]*keyindex.Loader, len(parts))
	errs := make([]error, len(parts))
	seen := make([]int64, len(parts))
	var workers sync.WaitGroup
	turns := make(chan int, len(parts))
	for i := range parts {
		turns <- i
	}
	close(turns)
	for range min(runtime.GOMAXPROCS(0), len(parts)) {
		workers.Go(func() {
			var buf []byte
			for i := range turns {
				sortDigits(vs, parts[i].digits, parts[i].shared)
				l := partLoader{vs: vs, sorted: parts[i].digits, loader: keyindex.NewLoader()}
				if x != nil {
					l.file = x.reader(parts[i].lo, parts[i].hi)
					l.file.buf = buf
				}
				l.load()
				loaders[i], parts[i].digits = l.loader, nil
				if x != nil {
					buf, errs[i], seen[i] = l.file.buf, l.file.err, l.file.seen
				}
			}
		})
	}
	workers.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if x != nil {
		var sum int64
		for _, n := range seen {
			sum += n
		}
		if sum != x.wanted {
			return nil, fmt.Errorf("it has %d live records up to revision %d; the revision log has %d", sum, x.Revision, x.wanted)
		}
	}
	for _, l := range loaders[1:] {
		loaders[0].Append(l)
	}
	return loaders[0].Tree(), nil
}

// part is a range of the key space.
type part struct {
	lo, hi []byte     // key range; nil is no bound
	digits []keyDigit // its versions
	shared int        // length of the prefix common to all keys
}

// pivots returns up to parts-1 keys that split the key space into parts of about equal size.
// They are chosen from a sample of the versions and from the first key of each block of the
// file, weighted by the number of versions or keys that each stands for.
func pivots(vs *versions, x *indexFile, parts int) [][]byte {
	if parts < 2 {
		return nil
	}
	type sample struct {
		key    []byte
		weight int
	}
	samples := make([]sample, min(parts*samplesPerPart, len(vs.all)))
	total := 0
	for i := range samples {
		from, to := i*len(vs.all)/len(samples), (i+1)*len(vs.all)/len(samples)
		samples[i] = sample{vs.key(uint32(from)), to - from}
	}
	if x != nil {
		for i := range x.blocks {
			samples = append(samples, sample{x.blocks[i].first, int(x.blocks[i].keys)})
		}
	}
	for _, s := range samples {
		total += s.weight
	}
	slices.SortFunc(samples, func(a, b sample) int { return bytes.Compare(a.key, b.key) })
	var all [][]byte
	below, next := 0, 1 // weight of all samples before this one, number of the next part
	for _, s := range samples {
		if below >= next*total/parts {
			if len(all) == 0 || !bytes.Equal(all[len(all)-1], s.key) {
				all = append(all, s.key)
			}
			next = below*parts/total + 1
		}
		below += s.weight
	}
	return all
}

// split distributes the versions to the parts between the pivots. In each part they stay in
// revision order.
func (vs *versions) split(pivots [][]byte) []part {
	parts := make([]part, len(pivots)+1)
	for i := range parts {
		parts[i].digits = make([]keyDigit, 0, len(vs.all)/len(parts)+len(vs.all)/len(parts)/4)
	}
	for i := range vs.all {
		key := vs.key(uint32(i))
		lo, hi := 0, len(pivots) // pivots before lo are <= key
		for lo < hi {
			if mid := int(uint(lo+hi) / 2); bytes.Compare(pivots[mid], key) <= 0 {
				lo = mid + 1
			} else {
				hi = mid
			}
		}
		p := &parts[lo]
		p.digits = append(p.digits, keyDigit{pos: uint32(i)})
	}
	for i := range parts {
		if i > 0 {
			parts[i].lo = pivots[i-1]
		}
		if i < len(pivots) {
			parts[i].hi = pivots[i]
		}
		if i > 0 && i < len(pivots) {
			parts[i].shared = common(pivots[i-1], pivots[i])
		} else {
			parts[i].shared = vs.shared(parts[i].digits)
		}
	}
	return parts
}

// shared returns the length of the common prefix of the keys of some versions.
func (vs *versions) shared(ds []keyDigit) int {
	if len(ds) == 0 {
		return 0
	}
	prefix := vs.key(ds[0].pos)
	for _, d := range ds {
		prefix = prefix[:common(prefix, vs.key(d.pos))]
	}
	return len(prefix)
}

// common returns the length of the longest common prefix.
func common(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// partLoader builds the leaves of one part from its sorted versions and from the file, whose
// versions are older.
type partLoader struct {
	vs     *versions
	sorted []keyDigit
	file   *indexReader // nil if there is none
	loader *keyindex.Loader
	olds   []keyindex.Old
}

func (l *partLoader) load() {
	more := l.file != nil && l.file.next()
	for more || len(l.sorted) > 0 {
		order := -1 // comparison of the next key in the file with that of the versions
		switch {
		case !more:
			order = 1
		case len(l.sorted) > 0:
			order = bytes.Compare(l.file.key, l.vs.key(l.sorted[0].pos))
		}
		switch {
		case order < 0:
			l.loader.Add(l.file.key, l.file.olds, l.file.latest)
		case order > 0:
			l.addVersions(l.olds[:0])
		default:
			r := l.file.latest
			l.addVersions(append(append(l.olds[:0], l.file.olds...), keyindex.Old{Rev: r.Mod, Tombstone: r.Tombstone}))
		}
		if order <= 0 {
			more = l.file.next()
		}
	}
}

// addVersions adds the next key of the versions. olds are its versions in the file.
func (l *partLoader) addVersions(olds []keyindex.Old) {
	key := l.vs.key(l.sorted[0].pos)
	to := 1
	for to < len(l.sorted) && bytes.Equal(l.vs.key(l.sorted[to].pos), key) {
		to++
	}
	for _, d := range l.sorted[:to-1] {
		olds = append(olds, l.vs.old(d.pos))
	}
	l.loader.Add(key, olds, l.vs.entry(l.sorted[to-1].pos))
	l.sorted, l.olds = l.sorted[to:], olds
}
