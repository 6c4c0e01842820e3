package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"keelson/internal/base"
)

// TestSortTies checks that equal elements end up in the same order as in etcd, which calls sort.Sort
// on whole KeyValues.
func TestSortTies(t *testing.T) {
	m := newMemberOpts(t, revlogOptions(1<<20))
	model := newModel()
	rnd := rand.New(rand.NewPCG(3, 4))
	for range 900 {
		key, value := fmt.Sprintf("k%03d", rnd.IntN(300)), fmt.Sprint(rnd.IntN(4))
		if rnd.IntN(5) == 0 {
			// A few keys have the same create and mod revision.
			tx := m.Begin()
			sub := int64(0)
			for i := range 20 {
				key := fmt.Sprintf("t%03d", i*7)
				model.put(base.Revision{Main: model.rev + 1, Sub: sub}, key, value, 0)
				sub++
				must(t, tx.Put([]byte(key), []byte(value), 0))
			}
			tx.End()
			m.Publish()
		} else {
			model.put(base.Revision{Main: model.rev + 1}, key, value, 0)
			m.put(key, value)
		}
		model.rev++
	}
	v := m.View()
	defer v.Release()
	for target := TargetKey; target <= TargetValue; target++ {
		for order := SortNone; order <= SortDescend; order++ {
			for _, limit := range []int64{0, 50} {
				for _, rev := range []int64{0, model.rev - 200} {
					for _, keysOnly := range []bool{false, true} {
						o := RangeOptions{
							KeyRange:   everything,
							SortTarget: target,
							SortOrder:  order,
							Limit:      limit,
							Revision:   rev,
							KeysOnly:   keysOnly,
						}
						want, wantErr := model.rangeOver(o, model.rev)
						readers := map[string]func(*View, RangeOptions) (RangeResult, error){"Range": ranged, "List": listed}
						for name, read := range readers {
							got, err := read(v, o)
							if err != nil || wantErr != nil || got.Count != want.Count || got.More != want.More ||
								!slices.EqualFunc(got.KVs, want.KVs, bytes.Equal) {
								t.Errorf(
									"%s target %d order %d limit %d revision %d keys only %v: wrong result (error: %v)",
									name,
									target,
									order,
									limit,
									rev,
									keysOnly,
									err,
								)
							}
						}
					}
				}
			}
		}
	}
}

// TestLimitStopsTheWalk checks that a limited range in key order visits no more keys than it returns,
// even to compute the count.
func TestLimitStopsTheWalk(t *testing.T) {
	m := newMemberOpts(t, revlogOptions(8<<20))
	tx := m.Begin()
	for i := range 20_000 {
		must(t, tx.Put(fmt.Appendf(nil, "k%06d", i), []byte("value"), 0))
	}
	tx.End()
	m.Publish()
	v := m.View()
	defer v.Release()
	for name, o := range map[string]RangeOptions{
		"plain":      {Limit: 10},
		"keys only":  {Limit: 10, KeysOnly: true},
		"by version": {Limit: 10, SortTarget: TargetVersion},
		"filtered":   {Limit: 10, MinMod: 1},
	} {
		o.KeyRange = everything
		plan, err := o.plan()
		must(t, err)
		c := collector{r: &v.reader, o: &o, ctx: context.Background(), plan: plan, latest: true, exact: true}
		v.root.Scan([]byte{0}, nil, c.visit)
		if c.visited > 11 {
			t.Errorf("%s: %d keys visited for a limit of 10", name, c.visited)
		}
		if res, err := v.Range(
			context.Background(),
			o,
		); err != nil || len(res.KVs) != 10 || res.Count != 20_000 ||
			!res.More {
			t.Errorf("%s: got %d keys, count %d, more %v, error %v; want 10, 20000, true, nil",
				name, len(res.KVs), res.Count, res.More, err)
		}
	}
}

// TestKeyOf checks that the key is found without decoding the payload, and that malformed payloads
// have no key.
func TestKeyOf(t *testing.T) {
	long := func(n int) string { return string(bytes.Repeat([]byte("k"), n)) }
	for _, key := range []string{"", "a", long(127), long(128), long(20_000)} {
		c := change{rev: base.Revision{Main: 5}, key: key, value: "v", create: 3, version: 2}
		if got := keyOf(c.payload()); string(got) != key {
			t.Errorf("keyOf returned the wrong key: want %d bytes, got %d", len(key), len(got))
		}
	}
	for _, b := range [][]byte{
		nil, {0x12}, {0x0a}, {0x0a, 5, 'a'}, {0x0a, 0xff},
		{0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f},
	} {
		if got := keyOf(b); got != nil {
			t.Errorf("keyOf(%x) = %x, want nil", b, got)
		}
	}
}

func FuzzKeyOf(f *testing.F) {
	f.Add([]byte{0x0a, 1, 'k', 0x10, 2})
	f.Add([]byte{0x0a, 0x80, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		if key := keyOf(b); len(key) > len(b) {
			t.Errorf("keyOf returned %d bytes from an input of only %d", len(key), len(b))
		}
	})
}

func ranged(v *View, o RangeOptions) (RangeResult, error) { return v.Range(context.Background(), o) }
