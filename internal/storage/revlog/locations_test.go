package revlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestPeekRecord checks that the head alone gives the same length as the whole record.
func TestPeekRecord(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	number := func() int64 { return rng.Int64N(1 << (1 + rng.IntN(40))) }
	for range 3000 {
		m := Meta{
			Rev: base.Revision{Main: 1 + number(), Sub: rng.Int64N(3) * rng.Int64N(1<<20)},
			Key: make([]byte, rng.IntN(300)),
		}
		for _, field := range []*int64{&m.Prev.Main, &m.Create, &m.Version, (*int64)(&m.Lease)} {
			if rng.IntN(2) == 0 {
				*field = number()
			}
		}
		m.Tombstone = rng.IntN(5) == 0
		kv := make([]byte, rng.IntN(600))
		if rng.IntN(2) == 0 { // the key is in the payload
			kv = append(append([]byte{0x0a}, appendUvarint(len(m.Key))...), append(m.Key, kv...)...)
		}
		b, _ := sealRecord(nil, &m, kv)
		var r Record
		must(t, openRecord(b, &r))
		n, err := peekRecord(b)
		if err != nil || n != len(r.KV) {
			t.Fatalf("%+v: peekRecord = %d, %v; want %d, nil", m, n, err, len(r.KV))
		}
	}
}

func appendUvarint(n int) []byte {
	var b []byte
	for ; n >= 0x80; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	return append(b, byte(n))
}

// FuzzPeekRecord checks that invalid heads are refused or give some length, but never panic.
func FuzzPeekRecord(f *testing.F) {
	m := Meta{Rev: base.Revision{Main: 300, Sub: 2}, Create: 7, Version: 3, Key: []byte("key")}
	for _, kv := range [][]byte{nil, []byte("\x0a\x03key and more")} {
		b, _ := sealRecord(nil, &m, kv)
		f.Add(b)
		f.Add(b[:len(b)/2])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := peekRecord(b)
		if err == nil && (n < 0 || n > len(b)-minRecordBytes) {
			t.Fatalf("peekRecord = %d, which is out of range for a record of %d bytes", n, len(b))
		}
		var r Record
		if openRecord(b, &r) == nil && (err != nil || n != len(r.KV)) {
			t.Fatalf("peekRecord = %d, %v; want %d, nil", n, err, len(r.KV))
		}
	})
}

// TestLocations checks that located records match what GetAll returns, in any order, across
// segments and the tail, with and without mappings.
func TestLocations(t *testing.T) {
	for name, opts := range map[string]Options{
		"mapped": {FS: memfs.NewMem()}, "not mapped": {FS: memfs.NewMemWithoutMap()},
		"encrypted":             {FS: memfs.NewMem(), Keys: keysOf(1, 1)},
		"encrypted, not mapped": {FS: memfs.NewMemWithoutMap(), Keys: keysOf(1, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			opts.Dir, opts.SegmentBytes, opts.TailBytes = "log", 4<<10, 1<<10
			l := mustCreate(t, opts)
			a := newBenchAppender(l, 0)
			var revs []base.Revision
			rng := rand.New(rand.NewPCG(1, 1))
			for range 300 {
				a.kv = append(a.kv[:42], bytes.Repeat([]byte{byte(rng.Uint32())}, rng.IntN(200))...)
				must(t, a.next())
				revs = append(revs, a.m.Rev)
			}
			v := l.Publish()
			defer v.Release()
			rng.Shuffle(len(revs), func(i, j int) { revs[i], revs[j] = revs[j], revs[i] })
			want, err := v.GetAll(nil, revs)
			must(t, err)
			find := v.Locator()
			sizes := make([]int, len(revs))
			must(t, find.Find(revs, sizes))
			r := v.Read(find.Locations)
			for i := range want {
				kv, rev, err := r.Next()
				if err != nil || rev != revs[i] || !bytes.Equal(kv, want[i]) || len(kv) != sizes[i] {
					t.Fatalf("location %d: Next returned %d bytes at %v, %v; want the %d bytes at %v",
						i, len(kv), rev, err, sizes[i], revs[i])
				}
			}
			if r.Len() != 0 {
				t.Errorf("Len() after reading everything = %d, want 0", r.Len())
			}
			find = v.Locator()
			none := append(revs[:40:40], base.Revision{Main: 1 << 40})
			if err := find.Find(none, sizes[:41]); !errors.Is(err, ErrNotFound) || len(find.Locations) != 40 {
				t.Errorf("a revision that is not there: %v after %d places", err, len(find.Locations))
			}
		})
	}
}
