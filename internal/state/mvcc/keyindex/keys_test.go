package keyindex

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// edgeKeys are keys with zero bytes, padded heads, and prefixes of each other, in ascending
// order.
var edgeKeys = []string{
	"", "\x00", "\x00\x00", "\x00\x00\x00\x00", "\x00\x00\x00\x00\x00", "\x00\x00\x00\x01", "\x00\x01",
	"a", "a\x00", "a\x00\x00\x00", "a\x00\x00\x00\x00", "aa", "aaaa", "aaaaa", "aaaab", "ab", "b",
	"\xff", "\xff\xff\xff\xff", "\xff\xff\xff\xff\x00", "\xff\xff\xff\xff\xff",
}

func split(keys []string) []splitKey {
	var list []splitKey
	for i, k := range keys {
		cut := i % (len(k) + 1) // the parts may have any length
		list = append(list, splitKey{[]byte(k[:cut]), []byte(k[cut:])})
	}
	return list
}

func contents(k keys) []string {
	var list []string
	for i := range k.count() {
		list = append(list, string(joined(k.key(i))))
	}
	return list
}

// TestKeysSearch searches for every edge key in a set that contains every other edge key. It tries several
// common prefixes.
func TestKeysSearch(t *testing.T) {
	if i, ok := (keys{}).search([]byte("k")); i != 0 || ok {
		t.Errorf("search in an empty set = %d, %v; want 0, false", i, ok)
	}
	for _, prefix := range []string{"", "\x00", "/registry/pods/", strings.Repeat("p", 70_000)} {
		var in, all []string
		for i, k := range edgeKeys {
			all = append(all, prefix+k)
			if i%2 == 1 {
				in = append(in, prefix+k)
			}
		}
		all = append(
			all,
			"",
			"\x00",
			prefix[:len(prefix)/2],
			prefix+"\xff\xff\xff\xff\xff\xff",
			"\xff\xff\xff\xff\xff\xff\xff",
		)
		set := keys{pack(split(in))}
		if err := checkKeys(set, nil, nil); err != nil {
			t.Fatalf("invalid key set with a prefix of %d bytes: %v", len(prefix), err)
		}
		b, body := packLeaf(split(in), make([]slot, len(in)))
		if err := checkDir(dir{b}, body, nil, nil); err != nil {
			t.Fatalf("leaf, prefix of %d bytes: %v", len(prefix), err)
		}
		for _, k := range all {
			want, found := slices.BinarySearch(in, k)
			if got, ok := set.search([]byte(k)); got != want || ok != found {
				t.Errorf("prefix of %d bytes: search(%.40q) = %d, %v, want %d, %v", len(prefix), k, got, ok, want, found)
			}
			if got, ok := (dir{b}).search(body, []byte(k)); got != want || ok != found {
				t.Errorf("leaf, prefix of %d bytes: search(%.40q) = %d, %v, want %d, %v", len(prefix), k, got, ok, want, found)
			}
		}
	}
}

// TestKeysRemove removes the edge keys in random orders and checks the set after each step.
func TestKeysRemove(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		prefix := []string{"", "common/"}[seed%2]
		var want []string
		for _, k := range edgeKeys {
			want = append(want, prefix+k)
		}
		set := keys{pack(split(want))}
		for len(want) > 0 {
			i := r.IntN(len(want))
			want = slices.Delete(want, i, i+1)
			before := bytes.Clone(set.block)
			next := keys{set.remove(i)}
			if !bytes.Equal(before, set.block) {
				t.Fatalf("seed %d: remove changed the block it was called on", seed)
			}
			set = next
			if got := contents(set); !slices.Equal(got, want) {
				t.Fatalf("seed %d: after remove of %d: %q, want %q", seed, i, got, want)
			}
			if err := checkKeys(set, nil, nil); err != nil {
				t.Fatalf("seed %d: after remove of %d: %v", seed, i, err)
			}
		}
	}
}

// TestLeafAdd adds the edge keys to a leaf in random orders, in place where possible, otherwise
// with packLeaf. It freezes copies in between, which must not change.
func TestLeafAdd(t *testing.T) {
	type moment struct {
		n    *node
		keys []string
	}
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		prefix := []string{"", "common/"}[seed%2]
		tree := New()
		var want []string
		var k child
		var moments []moment
		for _, p := range r.Perm(len(edgeKeys)) {
			key := prefix + edgeKeys[p]
			s := slot{main: int64(p)<<(seed%40) + 1, create: 1, version: int64(seed)}
			i, _ := slices.BinarySearch(want, key)
			want = slices.Insert(want, i, key)
			if k.n == nil {
				k.n = &node{gen: tree.gen}
				k.n.block, k.n.body = packLeaf(split(want), []slot{s})
			} else if n := tree.ownForInsert(&k, i); !n.add(i, []byte(key), &s) {
				slots := slices.Insert(n.slots(nil), i, s)
				n.block, n.body = packLeaf(split(want), slots)
				n.ownFrom = 0
			}
			if got := k.n.slot(i); got != s {
				t.Fatalf("seed %d: slot of %q is %v, want %v", seed, key, got, s)
			}
			if r.IntN(2) == 0 {
				moments = append(moments, moment{k.n, slices.Clone(want)})
				tree.gen++
			}
		}
		for _, m := range append(moments, moment{k.n, want}) {
			if err := checkDir(m.n.dir(), m.n.body, nil, nil); err != nil {
				t.Fatalf("seed %d: leaf of %d keys: %v", seed, len(m.keys), err)
			}
			for i, key := range m.keys {
				if got := string(joined(m.n.dir().key(m.n.body, i))); got != key {
					t.Fatalf("seed %d: key %d is %q, want %q", seed, i, got, key)
				}
			}
		}
	}
}

// TestSlotEncoding encodes and decodes slots with numbers of every length.
func TestSlotEncoding(t *testing.T) {
	r := rand.New(rand.NewPCG(6, 6))
	some := func() int64 { return int64(r.Uint64() >> r.UintN(64)) }
	for range 10_000 {
		s := slot{main: some(), create: some(), version: some(), sub: uint32(some()), link: uint32(some())}
		if r.IntN(3) == 0 {
			s.create = s.main
		}
		b := appendSlot(nil, &s)
		var got slot
		n := readSlot(append(b, 0xff), &got)
		if got != s || n != len(b) || n != slotBytes(&s) {
			t.Fatalf("%+v is read as %+v, %d of %d bytes, expected %d", s, got, n, len(b), slotBytes(&s))
		}
		l := deltas(nil).with(7, &s)
		l.slot(l.of(7), &got)
		if got != s || l.of(8) >= 0 {
			t.Fatalf("%+v is read as %+v from its delta", s, got)
		}
	}
}

func TestSeparator(t *testing.T) {
	for i, left := range edgeKeys {
		for _, right := range edgeKeys[i+1:] {
			sep := string(separator(split([]string{left})[0], split([]string{right})[0]))
			if sep <= left || sep > right || !strings.HasPrefix(right, sep) {
				t.Errorf("separator(%q, %q) = %q, want a prefix of the right key that sorts after the left key",
					left, right, sep)
			}
		}
	}
}
