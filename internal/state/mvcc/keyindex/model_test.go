package keyindex

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"testing"

	"keelson/internal/base"
)

// model is a simple index: a map that is sorted when needed.
type model map[string]*modelKey

type modelKey struct {
	olds   []Old
	latest Entry
}

func (m model) put(key string, e Entry) {
	k := m[key]
	if k == nil {
		m[key] = &modelKey{latest: e}
		return
	}
	k.olds = append(slices.Clip(k.olds), Old{k.latest.Mod, k.latest.Tombstone})
	k.latest = e
}

// compact does what Tree.Compact must do and returns the dropped revisions.
func (m model) compact(key string, at int64) []base.Revision {
	k := m[key]
	if k == nil {
		return nil
	}
	all := append(slices.Clone(k.olds), Old{k.latest.Mod, k.latest.Tombstone})
	keep := 0
	for keep < len(all) && all[keep].Rev.Main <= at {
		keep++
	}
	// The versions in all[:keep] are at or before the compaction. The last of them may be retained.
	if keep > 0 && (!all[keep-1].Tombstone || all[keep-1].Rev.Main == at) {
		keep--
	}
	var dead []base.Revision
	for _, o := range all[:keep] {
		dead = append(dead, o.Rev)
	}
	if keep == len(all) {
		delete(m, key)
	} else {
		k.olds = slices.Clone(all[keep : len(all)-1])
	}
	return dead
}

func (m model) clone() model {
	c := make(model, len(m))
	for key, k := range m {
		copied := *k
		c[key] = &copied // olds are never changed in place
	}
	return c
}

func (m model) sorted() []string {
	list := make([]string, 0, len(m))
	for key := range m {
		list = append(list, key)
	}
	sort.Strings(list)
	return list
}

func (k *modelKey) at(rev int64) (Old, bool) {
	if k.latest.Mod.Main <= rev {
		return Old{k.latest.Mod, k.latest.Tombstone}, true
	}
	for i := len(k.olds) - 1; i >= 0; i-- {
		if k.olds[i].Rev.Main <= rev {
			return k.olds[i], true
		}
	}
	return Old{}, false
}

func inRange(key string, lo, hi []byte) bool {
	return key >= string(lo) && (hi == nil || key < string(hi))
}

// compare checks the results of all Root methods for a range against the model.
func compare(r Root, m model, lo, hi []byte, rev int64) error {
	var all, live, at []string
	for _, key := range m.sorted() {
		if !inRange(key, lo, hi) {
			continue
		}
		k := m[key]
		all = append(all, fmt.Sprintf("%q %v %v", key, k.olds, k.latest))
		if !k.latest.Tombstone {
			live = append(live, fmt.Sprintf("%q %v", key, k.latest))
		}
		if o, ok := k.at(rev); ok && !o.Tombstone {
			at = append(at, fmt.Sprintf("%q %v", key, o.Rev))
		}
	}
	var got []string
	r.ScanAll(lo, hi, func(key []byte, olds []Old, latest Entry) bool {
		got = append(got, fmt.Sprintf("%q %v %v", key, olds, latest))
		return true
	})
	if err := sameLines("ScanAll", got, all); err != nil {
		return err
	}
	got = nil
	r.Scan(lo, hi, func(key []byte, e Entry) bool {
		got = append(got, fmt.Sprintf("%q %v", key, e))
		return true
	})
	if err := sameLines("Scan", got, live); err != nil {
		return err
	}
	got = nil
	r.ScanAt(lo, hi, rev, func(key []byte, mod base.Revision) bool {
		got = append(got, fmt.Sprintf("%q %v", key, mod))
		return true
	})
	if err := sameLines("ScanAt", got, at); err != nil {
		return err
	}
	if n := r.Count(lo, hi); n != int64(len(live)) {
		return fmt.Errorf("Count %d, want %d", n, len(live))
	}
	if n := r.CountAt(lo, hi, rev); n != int64(len(at)) {
		return fmt.Errorf("CountAt %d, want %d", n, len(at))
	}
	return compareNumbers(r, lo, hi)
}

// compareNumbers checks AllCompare and First against a Scan, using the keys' own numeric fields and
// nearby values.
func compareNumbers(r Root, lo, hi []byte) error {
	var live []Entry
	r.Scan(lo, hi, func(_ []byte, e Entry) bool {
		live = append(live, e)
		return true
	})
	for n := range numbers {
		asked := []int64{0}
		for i := 0; i < len(live); i += 1 + len(live)/3 {
			v := live[i].Number(n)
			asked = append(asked, v-1, v, v+1)
		}
		for i, v := range asked {
			o := Order{By: n, Min: math.MinInt64, Max: v, Descend: i%2 == 0}
			if i%4 < 2 {
				o.Min, o.Max = v, math.MaxInt64
			}
			if err := compareFirst(r, lo, hi, o, live); err != nil {
				return err
			}
			for set := range 8 { // the accepted orders, as bits
				holds := func(order int) bool { return set>>(order+1)&1 == 1 }
				want := !slices.ContainsFunc(live, func(e Entry) bool { return !holds(cmp.Compare(e.Number(n), v)) })
				if all, found := r.AllCompare(lo, hi, n, v, holds); all != want || found != (len(live) > 0) && all {
					return fmt.Errorf(
						"AllCompare of number %d with %d, orders %03b: %v, %v, want %v of %d keys",
						n,
						v,
						set,
						all,
						found,
						want,
						len(live),
					)
				}
			}
		}
	}
	return nil
}

// compareFirst compares First with the live keys of its range.
func compareFirst(r Root, lo, hi []byte, o Order, live []Entry) error {
	got := r.First(lo, hi, o)
	first := got.Entry.Number(o.By)
	selected, equal := 0, 0
	for _, e := range live {
		if v := e.Number(o.By); o.Min <= v && v <= o.Max {
			selected++
			if v == first {
				equal++
			} else if v > first == o.Descend {
				return fmt.Errorf("First(%+v) is %+v, but there is %+v", o, got, e)
			}
		}
	}
	e, _ := r.Get(got.Key)
	if got.Found != (selected > 0) || got.More != (selected > 1) || got.Tied != (equal > 1) ||
		got.Found && (equal == 0 || e != got.Entry) {
		return fmt.Errorf("First(%+v) is %+v: %d keys, %d with its number", o, got, selected, equal)
	}
	return nil
}

func sameLines(what string, got, want []string) error {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Errorf("%s item %d is %.200s, want %.200s", what, i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("%s gives %d items, want %d", what, len(got), len(want))
	}
	return nil
}

// compareKey checks the point reads of one key.
func compareKey(r Root, m model, key string, rev int64) error {
	e, ok := r.Get([]byte(key))
	o, okAt := Old{}, false
	if k := m[key]; k == nil {
		if ok {
			return fmt.Errorf("Get(%.80q) = %v, want none", key, e)
		}
	} else {
		if !ok || e != k.latest {
			return fmt.Errorf("Get(%.80q) = %v %v, want %v", key, e, ok, k.latest)
		}
		o, okAt = k.at(rev)
	}
	mod, tombstone, ok := r.At([]byte(key), rev)
	if ok != okAt || mod != o.Rev || tombstone != o.Tombstone {
		return fmt.Errorf("At(%.80q, %d) = %v %v %v, want %v %v", key, rev, mod, tombstone, ok, o, okAt)
	}
	return nil
}

// keyMakers make random keys of one style from a limited set, so that puts often overwrite a
// key.
var keyMakers = map[string]func(r *rand.Rand) string{
	"short binary": func(r *rand.Rand) string {
		b := make([]byte, r.IntN(4))
		for i := range b {
			b[i] = "\x00\x01a\xff"[r.IntN(4)]
		}
		return string(b)
	},
	"registry paths": func(r *rand.Rand) string {
		return fmt.Sprintf("/registry/%s/ns-%02d/name-%03d",
			[]string{"pods", "events", "leases", "configmaps"}[r.IntN(4)], r.IntN(10), r.IntN(40))
	},
	"random": func(r *rand.Rand) string {
		b := make([]byte, 12)
		for i := range b {
			b[i] = byte(r.UintN(3)) * 85
		}
		return string(b[:4+r.IntN(3)])
	},
	"numbers": func(r *rand.Rand) string { return fmt.Sprintf("%06d", r.IntN(3000)) },
	"long": func(r *rand.Rand) string {
		n := r.IntN(60)
		return strings.Repeat("x", n*n/2) + fmt.Sprint(r.IntN(20))
	},
	"huge": func(r *rand.Rand) string {
		switch r.IntN(20) {
		case 0:
			return strings.Repeat("h", 20_000) + fmt.Sprint(r.IntN(80))
		case 1:
			return fmt.Sprint(r.IntN(80)) + strings.Repeat("h", 9_000)
		}
		return "h" + fmt.Sprint(r.IntN(300))
	},
}

// TestModel runs random operations on a tree and on the model. The tree is frozen at random
// moments; each Root must stay equal to the model of that moment.
func TestModel(t *testing.T) {
	for name, makeKey := range keyMakers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(4) {
				if testing.Short() && seed > 0 {
					break
				}
				steps := 4000
				if name == "huge" || name == "long" {
					steps = 1500
				}
				if testing.Short() || raceEnabled {
					steps /= 4
				}
				if err := runModel(seed, steps, makeKey); err != nil {
					t.Fatalf("seed %d: the model test failed: %v", seed, err)
				}
			}
		})
	}
}

type frozen struct {
	root Root
	want model
	rev  int64
}

func runModel(seed uint64, steps int, makeKey func(*rand.Rand) string) error {
	r := rand.New(rand.NewPCG(seed, 1))
	tree, m := New(), model{}
	var roots []frozen
	main, sub := int64(1), int64(0)
	deletes := 10 + r.IntN(40) // percent
	for step := range steps {
		sub++
		if r.IntN(3) > 0 {
			main, sub = main+1, 0
		}
		if r.IntN(200) == 0 {
			main += 1 << r.IntN(30) // the encoded length of slots depends on their numbers
		}
		key := makeKey(r)
		switch op := r.IntN(1000); {
		case op < 700:
			e := Entry{Mod: base.Revision{Main: main, Sub: sub}}
			if r.IntN(100) < deletes {
				e.Tombstone = true
			} else {
				e.Create, e.Version = r.Int64N(main+1), 1+r.Int64N(9)
				if r.IntN(4) == 0 {
					e.Lease = base.LeaseID(r.Uint64())
				}
			}
			tree.Put([]byte(key), e)
			m.put(key, e)
		case op < 710:
			lo, hi := []byte(nil), []byte(nil)
			if r.IntN(4) > 0 {
				lo = []byte(key)
			}
			if r.IntN(4) > 0 {
				hi = []byte(makeKey(r))
			}
			var err error
			if sub, err = deleteBoth(tree, m, lo, hi, main, sub, r.IntN(100), []int{0, 0, 1, 2, 30}[step%5]); err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
		case op < 985:
			if err := compactBoth(tree, m, key, r.Int64N(main+1)+int64(r.IntN(2))); err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
		case op < 990:
			// A whole compaction, after which leaves are empty or merge.
			at := main - r.Int64N(min(main, 200))
			for _, key := range m.sorted() {
				if err := compactBoth(tree, m, key, at); err != nil {
					return fmt.Errorf("step %d: %w", step, err)
				}
			}
		default:
			roots = append(roots, frozen{tree.Freeze(), m.clone(), main})
			if len(roots) > 12 {
				i := r.IntN(len(roots))
				roots = slices.Delete(roots, i, i+1)
			}
		}
		if tree.Len() != m.live() {
			return fmt.Errorf("step %d: Len %d, want %d", step, tree.Len(), m.live())
		}
		if err := compareKey(tree.Peek(), m, key, r.Int64N(main+2)); err != nil {
			return fmt.Errorf("step %d: %w", step, err)
		}
		if step%40 == 0 || step == steps-1 {
			if err := tree.check(); err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
		}
		if step%20 == 0 { // the cached extremes must be dropped by changes in place
			if err := compareNumbers(tree.Peek(), nil, nil); err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
		}
		if step%300 == 0 {
			all := append(slices.Clone(roots), frozen{tree.Peek(), m, main})
			if err := compareSome(r, all[r.IntN(len(all))], makeKey); err != nil {
				return fmt.Errorf("step %d: %w", step, err)
			}
		}
	}
	for i, f := range append(roots, frozen{tree.Peek(), m, main}) {
		if err := compare(f.root, f.want, nil, nil, f.rev-r.Int64N(f.rev)); err != nil {
			return fmt.Errorf("at the end, root %d: %w", i, err)
		}
	}
	return nil
}

// deleteBoth deletes a limited number of keys in a range from both the tree and the model. Given a
// stride, it calls DeleteKeys with every stride-th key and some keys that do not exist.
func deleteBoth(tree *Tree, m model, lo, hi []byte, main, sub int64, most, stride int) (int64, error) {
	var want, got, listed []string
	enough := errors.New("enough")
	for i, key := range m.sorted() {
		if !inRange(key, lo, hi) || stride > 0 && i%stride != 0 {
			continue
		}
		listed = append(listed, key)
		if m[key+"\x00"] == nil {
			listed = append(listed, key+"\x00")
		}
		if k := m[key]; !k.latest.Tombstone && len(want) < most {
			want = append(want, fmt.Sprintf("%q %v", key, k.latest))
			m.put(key, Entry{Mod: base.Revision{Main: main, Sub: sub + int64(len(want)) - 1}, Tombstone: true})
		}
	}
	end := func(key []byte, e Entry) (base.Revision, error) {
		if len(got) == most {
			return base.Revision{}, enough
		}
		got = append(got, fmt.Sprintf("%q %v", key, e))
		return base.Revision{Main: main, Sub: sub + int64(len(got)) - 1}, nil
	}
	var err error
	if stride > 0 {
		err = tree.DeleteKeys(listed, end)
	} else {
		err = tree.Delete(lo, hi, end)
	}
	if err != nil && (!errors.Is(err, enough) || len(got) < most) {
		return 0, err
	}
	return sub + int64(len(got)), sameLines("Delete", got, want)
}

func (m model) live() int64 {
	var n int64
	for _, k := range m {
		if !k.latest.Tombstone {
			n++
		}
	}
	return n
}

func compactBoth(tree *Tree, m model, key string, at int64) error {
	var got []base.Revision
	tree.Compact([]byte(key), at, func(r base.Revision) { got = append(got, r) })
	want := m.compact(key, at)
	slices.SortFunc(got, base.Revision.Compare)
	if !slices.Equal(got, want) {
		return fmt.Errorf("Compact(%.80q, %d) drops %v, want %v", key, at, got, want)
	}
	return nil
}

// compareSome compares the whole root or a random range of it.
func compareSome(r *rand.Rand, f frozen, makeKey func(*rand.Rand) string) error {
	var lo, hi []byte
	if r.IntN(3) > 0 {
		lo = []byte(makeKey(r))
	}
	if r.IntN(3) > 0 {
		hi = []byte(makeKey(r))
	}
	if err := compare(f.root, f.want, lo, hi, r.Int64N(f.rev+2)); err != nil {
		return fmt.Errorf("range [%.80q, %.80q): %w", lo, hi, err)
	}
	return nil
}

// TestScanStops checks that a scan ends when yield returns false.
func TestScanStops(t *testing.T) {
	tree := New()
	for i := range 1000 {
		tree.Put(fmt.Appendf(nil, "%04d", i), putEntry(int64(i+2)))
	}
	root := tree.Freeze()
	for _, limit := range []int{1, 63, 500} {
		var scan, at, all [][]byte
		root.Scan([]byte("0100"), nil, func(key []byte, _ Entry) bool {
			scan = append(scan, bytes.Clone(key))
			return len(scan) < limit
		})
		root.ScanAt([]byte("0100"), nil, 1<<40, func(key []byte, _ base.Revision) bool {
			at = append(at, bytes.Clone(key))
			return len(at) < limit
		})
		root.ScanAll([]byte("0100"), nil, func(key []byte, _ []Old, _ Entry) bool {
			all = append(all, bytes.Clone(key))
			return len(all) < limit
		})
		for _, got := range [][][]byte{scan, at, all} {
			if len(got) != limit || string(got[limit-1]) != fmt.Sprintf("%04d", 99+limit) {
				t.Errorf("limit %d: got %d keys ending with %q, want the limit, ending with %04d",
					limit, len(got), got[len(got)-1], 99+limit)
			}
		}
	}
}

func putEntry(main int64) Entry {
	return Entry{Mod: base.Revision{Main: main}, Create: main, Version: 1}
}
