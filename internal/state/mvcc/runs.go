package mvcc

import (
	"bytes"
	"fmt"
	"runtime"
	"sync"

	"keelson/internal/base"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

const (
	// runBytes is the default memory for sorting one run. The encoded run is about a sixth of this size.
	runBytes = 16 << 20
	// versionBytes is the size of a version and its keyDigit.
	versionBytes = 64
	// maxSorters is the number of runs that are sorted at once. Beyond that, reading the log is the
	// bottleneck.
	maxSorters = 4
)

// readRuns sorts the metadata of all live records above the given main revision into runs, using about the
// given number of bytes of memory for each run. The metas argument is revlog.Log.Metas.
func readRuns(
	metas func(base.Revision, func([]revlog.Meta) error) error,
	above int64,
	size int,
) (runs []*indexFile, err error) {
	var sorters sync.WaitGroup
	defer sorters.Wait()
	free := make(chan *versions, min(runtime.GOMAXPROCS(0), maxSorters))
	for range cap(free) {
		free <- &versions{}
	}
	vs, last := <-free, afterMain(above)
	endRun := func() {
		full, run := vs, &indexFile{}
		runs = append(runs, run)
		sorters.Go(func() {
			*run = full.sortedRun()
			full.all, full.keys = full.all[:0], full.keys[:0]
			free <- full
		})
	}
	err = metas(last, func(batch []revlog.Meta) error {
		for i := range batch {
			m := &batch[i]
			if !last.Less(m.Rev) {
				return fmt.Errorf("mvcc: revision %v follows %v in the revision log", m.Rev, last)
			}
			last = m.Rev
			if len(vs.all)*versionBytes+len(vs.keys) >= size {
				endRun()
				vs = <-free
			}
			vs.add(m)
		}
		return nil
	})
	if len(vs.all) > 0 {
		endRun()
	}
	return runs, err
}

// versions holds the records of one run, without their values, until they are sorted.
type versions struct {
	all    []version // in revision order
	keys   []byte
	digits []keyDigit
}

// version is one record.
type version struct {
	main, create, puts int64
	lease              base.LeaseID
	sub                uint32
	from, to           uint32 // position of the key
	tombstone          bool
}

// add appends the next record. It does not retain m.
func (vs *versions) add(m *revlog.Meta) {
	from := len(vs.keys)
	vs.keys = append(doubled(vs.keys, len(m.Key)), m.Key...)
	vs.all = append(doubled(vs.all, 1), version{
		main: m.Rev.Main, sub: uint32(m.Rev.Sub), create: m.Create, puts: m.Version, lease: m.Lease,
		from: uint32(from), to: uint32(len(vs.keys)), tombstone: m.Tombstone,
	})
}

// doubled returns s with capacity for n more elements, doubling it if necessary. The smaller growth
// steps of append would allocate five times the final size in total.
func doubled[T any](s []T, n int) []T {
	if cap(s)-len(s) >= n {
		return s
	}
	return append(make([]T, 0, 2*len(s)+n), s...)
}

// key returns the key of version i.
func (vs *versions) key(i uint32) []byte { return vs.keys[vs.all[i].from:vs.all[i].to] }

// sorted returns the positions of all versions, by key and then by revision.
func (vs *versions) sorted() []keyDigit {
	vs.digits = doubled(vs.digits[:0], len(vs.all))
	for i := range vs.all {
		vs.digits = append(vs.digits, keyDigit{pos: uint32(i)})
	}
	sortDigits(vs, vs.digits, 0)
	return vs.digits
}

// sortedRun sorts and encodes the versions. There must be at least one version. The run shares no memory with vs.
func (vs *versions) sortedRun() indexFile {
	enc := blockEncoder{info: IndexInfo{Revision: vs.all[len(vs.all)-1].main}}
	var blocks []indexBlock
	var olds []keyindex.Old
	sorted := vs.sorted()
	for i, d := range sorted {
		v, key, more := &vs.all[d.pos], vs.key(d.pos), i+1 < len(sorted)
		rev := base.Revision{Main: v.main, Sub: int64(v.sub)}
		if more && bytes.Equal(key, vs.key(sorted[i+1].pos)) {
			olds = append(olds, keyindex.Old{Rev: rev, Tombstone: v.tombstone})
			continue
		}
		latest := Entry{Mod: rev, Create: v.create, Version: v.puts, Lease: v.lease, Tombstone: v.tombstone}
		full := enc.add(key, olds, latest)
		olds = olds[:0]
		if full || !more {
			b := enc.endBlock()
			b.data = bytes.Clone(b.data)
			blocks = append(blocks, b)
		}
	}
	return indexFile{IndexInfo: enc.info, blocks: blocks}
}
