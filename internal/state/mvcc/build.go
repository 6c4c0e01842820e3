package mvcc

import (
	"bytes"
	"container/heap"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"keelson/internal/state/mvcc/keyindex"
)

// The index is built with a merge sort. A run holds the versions from consecutive revisions in key
// order, encoded like the blocks of an index file. The index file itself is the oldest run, and the other
// runs are in memory; see readRuns. The key space is split into parts, which are merged in parallel.
//
//	runs      file, run 1, run 2, ...
//	parts     [a..g) [g..m) [m..)    each merges its keys of all runs into leaves
//	tree      the leaves of all parts under common inner nodes

const (
	// partsPerProc is greater than one to balance the load, because parts differ in size.
	partsPerProc = 4
	maxParts     = 64
	// minPartKeys is the minimum number of keys in a part.
	minPartKeys = 4096
)

// buildIndex merges runs into a tree. The wanted argument is the expected total number of live versions. An
// error means that the index file, which is one of the runs, is damaged or does not match the log.
func buildIndex(runs []*indexFile, wanted int64) (*keyindex.Tree, error) {
	bounds := slices.Concat([][]byte{nil}, pivots(runs), [][]byte{nil})
	loaders := make([]*keyindex.Loader, len(bounds)-1)
	var seen atomic.Int64
	var workers errgroup.Group
	workers.SetLimit(runtime.GOMAXPROCS(0))
	for i := range loaders {
		workers.Go(func() error {
			loaders[i] = keyindex.NewLoader()
			n, err := mergeRuns(loaders[i], runs, bounds[i], bounds[i+1])
			seen.Add(n)
			return err
		})
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}
	if seen.Load() != wanted {
		return nil, fmt.Errorf("the index has %d live records; the revision log has %d", seen.Load(), wanted)
	}
	for _, l := range loaders[1:] {
		loaders[0].Append(l)
	}
	return loaders[0].Tree(), nil
}

// pivots returns non-empty keys that split the key space into parts of about equal size. Each pivot
// is the first key of a block.
func pivots(runs []*indexFile) (all [][]byte) {
	var blocks []indexBlock
	var total int64
	for _, x := range runs {
		blocks, total = append(blocks, x.blocks...), total+x.Keys
	}
	slices.SortFunc(blocks, func(a, b indexBlock) int { return bytes.Compare(a.first, b.first) })
	size := max(minPartKeys, total/int64(min(partsPerProc*runtime.GOMAXPROCS(0), maxParts)))
	var last []byte
	var keys int64 // since the last pivot
	for _, b := range blocks {
		if keys >= size && !bytes.Equal(b.first, last) {
			all, last, keys = append(all, b.first), b.first, 0
		}
		keys += b.keys
	}
	return all
}

// mergeRuns adds the keys in [lo, hi) from all runs to the loader, and returns the number of versions
// added. A nil lo or hi leaves that side unbounded.
func mergeRuns(loader *keyindex.Loader, runs []*indexFile, lo, hi []byte) (versions int64, err error) {
	var h runHeap
	for _, x := range runs {
		r := x.reader(lo, hi)
		if r.next() {
			h = append(h, r)
		}
		err = errors.Join(err, r.err)
	}
	heap.Init(&h)
	var olds []keyindex.Old
	for len(h) > 0 && err == nil {
		r := h[0]
		olds = append(olds, r.olds...)
		if h.hasNewer() {
			olds = append(olds, keyindex.Old{Rev: r.latest.Mod, Tombstone: r.latest.Tombstone})
		} else {
			loader.Add(r.key, olds, r.latest)
			versions += int64(len(olds)) + 1
			olds = olds[:0]
		}
		if r.next() {
			heap.Fix(&h, 0)
		} else {
			heap.Pop(&h)
			err = r.err
		}
	}
	return versions, err
}

// runHeap implements heap.Interface for readers, ordered by key and then by revision.
type runHeap []*indexReader

// hasNewer reports whether another run is positioned at the same key as the top of the heap.
func (h runHeap) hasNewer() bool {
	return len(h) > 1 && bytes.Equal(h[0].key, h[1].key) || len(h) > 2 && bytes.Equal(h[0].key, h[2].key)
}

func (h runHeap) Less(i, j int) bool {
	order := bytes.Compare(h[i].key, h[j].key)
	return order < 0 || order == 0 && h[i].latest.Mod.Less(h[j].latest.Mod)
}

func (h runHeap) Len() int      { return len(h) }
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)   { *h = append(*h, r.(*indexReader)) }

func (h *runHeap) Pop() any {
	r := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return r
}

// common returns the length of the longest common prefix.
func common(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
