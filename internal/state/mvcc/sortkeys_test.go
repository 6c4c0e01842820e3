package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// versionsOf converts metas to versions in the same way as Open.
func versionsOf(metas []revlog.Meta) *versions {
	vs := &versions{}
	for i := range metas {
		vs.add(&metas[i])
	}
	return vs
}

// sortByKey returns the positions of metas, sorted by key and then by position.
func sortByKey(metas []revlog.Meta) (order []uint32) {
	for _, d := range versionsOf(metas).sorted() {
		order = append(order, d.pos)
	}
	return order
}

// runsOf sorts metas into runs of the given size.
func runsOf(t testing.TB, metas []revlog.Meta, size int) []*indexFile {
	runs, err := readRuns(func(_ base.Revision, yield func([]revlog.Meta) error) error { return yield(metas) }, 0, size)
	must(t, err)
	return runs
}

// plainOrder returns the expected result of sortByKey.
func plainOrder(metas []revlog.Meta) []uint32 {
	want := make([]uint32, len(metas))
	for i := range want {
		want[i] = uint32(i)
	}
	slices.SortStableFunc(want, func(a, b uint32) int { return bytes.Compare(metas[a].Key, metas[b].Key) })
	return want
}

func TestSortByKey(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for round := range 300 {
		metas := make([]revlog.Meta, rnd.IntN(200))
		letters := 1 + rnd.IntN(3)
		for i := range metas {
			key := []byte("/registry/"[:rnd.IntN(2)*10])
			for range rnd.IntN(24) {
				key = append(key, byte(rnd.IntN(letters)))
			}
			metas[i].Key = key
		}
		if got, want := sortByKey(metas), plainOrder(metas); !slices.Equal(got, want) {
			t.Fatalf("round %d:\n%v\nwant\n%v", round, got, want)
		}
	}
}

// FuzzSortByKey splits its input into keys at each 0xff byte and sorts the keys.
func FuzzSortByKey(f *testing.F) {
	f.Add([]byte("a\xffb\xffa"))
	f.Add(bytes.Repeat([]byte("a\x00\xffa\xffa\x00\x00\x00\x00\x00\x00\x00\x00\xff"), 9))
	f.Fuzz(func(t *testing.T, b []byte) {
		var metas []revlog.Meta
		for _, key := range bytes.Split(b, []byte{0xff}) {
			metas = append(metas, revlog.Meta{Key: key})
		}
		if got, want := sortByKey(metas), plainOrder(metas); !slices.Equal(got, want) {
			t.Fatalf("sortByKey = %v, want %v", got, want)
		}
	})
}

// TestBuildIndex checks that an index merged from runs equals one built by individual changes, even
// when runs end in the middle of a revision and share keys.
func TestBuildIndex(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	for _, c := range []struct{ versions, keys, runs int }{
		{0, 1, 0}, {1, 1, 1}, {10, 1, 10}, {1000, 20, 50},
		{8 * minPartKeys, 8 * minPartKeys, 1}, {8 * minPartKeys, 8 * minPartKeys, 2}, {8 * minPartKeys, 100, 256},
	} {
		n := c.versions
		var metas []revlog.Meta
		want := keyindex.New()
		for i := range n {
			rev := base.Revision{Main: int64(i/3 + 2), Sub: int64(i % 3)}
			m := revlog.Meta{Rev: rev, Key: fmt.Appendf(nil, "k%06d", rnd.IntN(c.keys)), Lease: base.LeaseID(i / 100 % 2)}
			m.Tombstone = rnd.IntN(10) == 0
			if !m.Tombstone {
				m.Create, m.Version = rev.Main+1-rnd.Int64N(3), rnd.Int64N(4)-1
			}
			metas = append(metas, m)
			want.Put(m.Key, Entry{Mod: rev, Create: m.Create, Version: m.Version, Lease: m.Lease, Tombstone: m.Tombstone})
		}
		runs := runsOf(t, metas, n/max(c.runs, 1)*(versionBytes+len("k000000")))
		if len(runs) != c.runs || n > minPartKeys && len(pivots(runs)) == 0 {
			t.Fatalf("%+v: got %d runs and %d pivots, want %d runs, and pivots for a large input",
				c, len(runs), len(pivots(runs)), c.runs)
		}
		got, err := buildIndex(runs, int64(n))
		must(t, err)
		if a, b := dumpIndex(got), dumpIndex(want); a != b || got.Len() != want.Len() {
			t.Fatalf("%d versions, %d keys:\n%s\nwant %d keys:\n%s", n, got.Len(), a, want.Len(), b)
		}
		got.Put(
			[]byte("k000000"),
			Entry{Mod: base.Revision{Main: 1 << 40}, Create: 1 << 40, Version: 1},
		) // the loaded index can be changed
	}
}

// dumpIndex formats the whole index.
func dumpIndex(t *keyindex.Tree) string {
	var b strings.Builder
	t.Peek().ScanAll(nil, nil, func(key []byte, olds []keyindex.Old, latest Entry) bool {
		if latest.Tombstone {
			latest.Lease = 0
		}
		fmt.Fprintln(&b, string(key), olds, latest)
		return true
	})
	return b.String()
}

func BenchmarkBuildIndex(b *testing.B) {
	metas := make([]revlog.Meta, 1_000_000)
	rnd := rand.New(rand.NewPCG(1, 2))
	for i := range metas {
		metas[i] = revlog.Meta{
			Rev: base.Revision{Main: int64(i + 2)},
			Key: fmt.Appendf(nil, "/registry/pods/namespace-%d/pod-%08x", rnd.IntN(50), rnd.Uint32()),
		}
	}
	for b.Loop() {
		if _, err := buildIndex(runsOf(b, metas, runBytes), int64(len(metas))); err != nil {
			b.Fatal(err)
		}
	}
}
