package keyindex

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"keelson/internal/base"
)

// TestLoader builds random trees of many sizes and compares them with the
// model, before and after further writes.
func TestLoader(t *testing.T) {
	for _, n := range []int{
		0, 1, 2, fillSlots - 1, fillSlots, fillSlots + 1, maxSlots + 1, 1000, fillSlots*fillChildren + 1, 9000,
	} {
		for name, makeKey := range keyMakers {
			if testing.Short() && n >= 1000 {
				continue
			}
			if n > 1000 && (name == "huge" || name == "long") {
				continue // short keys give the same trees and are faster
			}
			r := rand.New(rand.NewPCG(uint64(n), 7))
			m := randomModel(r, n, makeKey)
			l := NewLoader()
			for _, key := range m.sorted() {
				l.Add([]byte(key), m[key].olds, m[key].latest)
			}
			tree := l.Tree()
			if err := tree.check(); err != nil {
				t.Fatalf("%s, %d keys: invalid tree: %v", name, len(m), err)
			}
			root, was := tree.Freeze(), m.clone()
			if err := compare(root, was, nil, nil, 5000); err != nil {
				t.Fatalf("%s, %d keys: the tree differs from the model: %v", name, len(m), err)
			}
			for i := range 200 {
				key, e := makeKey(r), putEntry(int64(200_000+i))
				tree.Put([]byte(key), e)
				m.put(key, e)
			}
			if err := tree.check(); err != nil {
				t.Fatalf("%s, %d keys: invalid tree after puts: %v", name, len(m), err)
			}
			if err := compare(tree.Peek(), m, nil, nil, 5000); err != nil {
				t.Fatalf("%s, %d keys: the tree differs from the model after puts: %v", name, len(m), err)
			}
			if err := compare(root, was, nil, nil, 5000); err != nil {
				t.Fatalf("%s, %d keys, root before the puts: %v", name, len(m), err)
			}
		}
	}
}

func randomModel(r *rand.Rand, n int, makeKey func(*rand.Rand) string) model {
	m := model{}
	for i := range n {
		e := Entry{Mod: base.Revision{Main: int64(i + 2), Sub: int64(r.IntN(3))}}
		e.Tombstone = r.IntN(5) == 0
		if !e.Tombstone {
			e.Create, e.Version, e.Lease = int64(1+r.IntN(i+1)), int64(1+r.IntN(5)), base.LeaseID(r.IntN(2)*r.IntN(99))
		}
		m.put(makeKey(r), e)
	}
	return m
}

// mustPanic runs f and returns what it panics with.
func mustPanic(t *testing.T, f func()) string {
	t.Helper()
	var text string
	func() {
		defer func() {
			if v := recover(); v != nil {
				text = fmt.Sprint(v)
			}
		}()
		f()
	}()
	if text == "" {
		t.Error("the call returned normally, want a panic")
	}
	return text
}

// TestBrokenPreconditions checks that caller bugs panic with both offending values.
func TestBrokenPreconditions(t *testing.T) {
	at := func(main, sub int64) Entry { return Entry{Mod: base.Revision{Main: main, Sub: sub}, Version: 1} }
	loader := func(n int) *Loader {
		l := NewLoader()
		for i := range n {
			l.Add(fmt.Appendf(nil, "k%06d", i), nil, at(5, 0))
		}
		return l
	}
	for _, c := range []struct {
		name string
		want []string
		run  func()
	}{
		{"same revision again", []string{"5/1"}, func() {
			tree := New()
			tree.Put([]byte("k"), at(5, 1))
			tree.Put([]byte("k"), at(5, 1))
		}},
		{"revision goes back", []string{"5/1", "4/9"}, func() {
			tree := New()
			tree.Put([]byte("k"), at(5, 1))
			tree.Put([]byte("k"), at(4, 9))
		}},
		{"large sub", []string{"5/4294967296", "4294967295"}, func() { New().Put([]byte("k"), at(5, 1<<32)) }},
		{"negative sub", []string{"5/-1"}, func() { New().Put([]byte("k"), at(5, -1)) }},
		{"same key twice", []string{"does not follow"}, func() { loader(1).Add([]byte("k000000"), nil, at(5, 0)) }},
		{"keys go back", []string{"does not follow"}, func() { loader(6).Add([]byte("k000004"), nil, at(5, 0)) }},
		{"keys go back across leaves", []string{"does not follow"}, func() {
			loader(fillSlots).Add([]byte("k"), nil, at(5, 0))
		}},
		{"olds out of order", []string{"3/0", "2/0"}, func() {
			loader(0).Add([]byte("k"), []Old{{Rev: base.Revision{Main: 3}}, {Rev: base.Revision{Main: 2}}}, at(5, 0))
		}},
		{"old after the latest", []string{"6/0", "5/0"}, func() {
			loader(0).Add([]byte("k"), []Old{{Rev: base.Revision{Main: 6}}}, at(5, 0))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			text := mustPanic(t, c.run)
			for _, want := range c.want {
				if !strings.Contains(text, want) {
					t.Errorf("panic text %q does not show %s", text, want)
				}
			}
			if strings.Contains(text, "k0000") {
				t.Errorf("panic text %q quotes a key, which must not reach the log", text)
			}
		})
	}
}

// TestLargestSub checks that sub-revisions may use all 32 bits.
func TestLargestSub(t *testing.T) {
	tree := New()
	e := Entry{Mod: base.Revision{Main: 7, Sub: 1<<32 - 1}, Create: 7, Version: 1}
	tree.Put([]byte("k"), e)
	tree.Put([]byte("k"), putEntry(8))
	if mod, _, ok := tree.Peek().At([]byte("k"), 7); !ok || mod != e.Mod {
		t.Errorf("At = %v, %v, want %v", mod, ok, e.Mod)
	}
}

// TestEmpty checks that all methods work on an empty tree and on the zero Root.
func TestEmpty(t *testing.T) {
	for _, r := range []Root{{}, New().Freeze(), NewLoader().Tree().Freeze()} {
		if _, ok := r.Get(nil); ok || r.Len() != 0 || r.Count(nil, nil) != 0 || r.CountAt(nil, nil, 9) != 0 {
			t.Error("an empty root has keys")
		}
		if _, _, ok := r.At([]byte("k"), 9); ok {
			t.Error("an empty root has versions")
		}
		r.Scan(nil, nil, func([]byte, Entry) bool { t.Error("Scan found a key"); return true })
		r.ScanAt(nil, nil, 9, func([]byte, base.Revision) bool { t.Error("ScanAt found a key"); return true })
		r.ScanAll(nil, nil, func([]byte, []Old, Entry) bool { t.Error("ScanAll found a key"); return true })
	}
}

// TestAppend splits the keys at any position and appends the loaders.
func TestAppend(t *testing.T) {
	const keys = 300
	for _, cuts := range [][]int{
		{0, 300}, {0, 0, 300}, {0, 1, 300}, {0, 56, 112, 300}, {0, 100, 100, 299, 300}, {0, 300, 300},
	} {
		var all *Loader
		for i := 1; i < len(cuts); i++ {
			l := NewLoader()
			for k := cuts[i-1]; k < cuts[i]; k++ {
				l.Add(fmt.Appendf(nil, "key-%04d", k), nil, putEntry(int64(k+2)))
			}
			if all == nil {
				all = l
			} else {
				all.Append(l)
			}
		}
		tree := all.Tree()
		if err := tree.check(); err != nil {
			t.Fatalf("cuts %v: invalid tree: %v", cuts, err)
		}
		for k := range keys {
			if e, ok := tree.Get(fmt.Appendf(nil, "key-%04d", k)); !ok || e.Mod.Main != int64(k+2) {
				t.Fatalf("cuts %v: Get of key %d = %v, %v; want revision %d, true", cuts, k, e.Mod, ok, k+2)
			}
		}
		if tree.Len() != keys {
			t.Fatalf("cuts %v: Len() = %d, want %d", cuts, tree.Len(), keys)
		}
	}
}

// TestAppendOutOfOrder checks that appended keys must sort after the existing keys.
func TestAppendOutOfOrder(t *testing.T) {
	for _, second := range []string{"a", "b"} {
		l, o := NewLoader(), NewLoader()
		l.Add([]byte("b"), nil, putEntry(2))
		o.Add([]byte(second), nil, putEntry(3))
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("appending %q to \"b\" did not panic", second)
				}
			}()
			l.Append(o)
		}()
	}
}

func TestPanicsDoNotQuoteKeys(t *testing.T) {
	low, high := []byte("SEKRET-a"), []byte("SEKRET-b")
	for name, misuse := range map[string]func(){
		"Add out of order": func() {
			l := NewLoader()
			l.Add(high, nil, putEntry(2))
			l.Add(low, nil, putEntry(3))
		},
		"Append out of order": func() {
			l, o := NewLoader(), NewLoader()
			l.Add(high, nil, putEntry(2))
			o.Add(low, nil, putEntry(3))
			l.Append(o)
		},
		"stale cursor": func() {
			tree := New()
			cursor := tree.Locate(low)
			tree.Put(high, putEntry(2))
			tree.PutAt(&cursor, putEntry(3))
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				text, _ := recover().(string)
				if text == "" || strings.Contains(text, "SEKRET") {
					t.Errorf("panic = %q, want a message without keys", text)
				}
			}()
			misuse()
		})
	}
}
