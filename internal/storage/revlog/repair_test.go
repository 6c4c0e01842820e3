package revlog

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestRepairedReads checks that with Options.Repair, every way of reading returns the right payloads,
// no matter which byte of a segment is changed, and even if the disk returns an error. A read fails only
// if Find has already reported a wrong length.
func TestRepairedReads(t *testing.T) {
	mem := memfs.NewMem()
	disk := memfs.NewFaulty(mem)
	payload := func(rev base.Revision) []byte { return fmt.Appendf(nil, "value %d of some length", rev.Main) }
	repaired := 0
	l, err := Create(
		Options{FS: disk, Dir: "d", Inline: true, Repair: func(rev base.Revision, _ uint32, _ *CorruptError) (Record, error) {
			repaired++
			return Record{Meta: Meta{Rev: rev, Key: []byte("key")}, KV: payload(rev)}, nil
		}},
	)
	if err != nil {
		t.Fatal(err)
	}
	var revs []base.Revision
	for i := range 5 {
		rev := base.Revision{Main: int64(i) + 2}
		if _, err := l.Append(&Meta{Rev: rev, Key: []byte("key")}, payload(rev)); err != nil {
			t.Fatal(err)
		}
		revs = append(revs, rev)
	}
	if err := l.Rotate(); err != nil {
		t.Fatal(err)
	}
	v := l.Publish()
	check := func(what string, rev base.Revision, kv []byte) {
		t.Helper()
		if string(kv) != string(payload(rev)) {
			t.Errorf("%s: value at revision %v = %q, want %q", what, rev, kv, payload(rev))
		}
	}
	readAll := func(what string) {
		t.Helper()
		all, err := v.GetAll(nil, revs)
		if err != nil {
			t.Errorf("%s: GetAll failed: %v", what, err)
		}
		for i, kv := range all {
			check(what, revs[i], kv)
		}
		err = v.Scan(base.Revision{}, base.Revision{Main: 100}, func(r Record) bool {
			check(what, r.Rev, r.KV)
			return true
		})
		if err != nil {
			t.Errorf("%s: Scan failed: %v", what, err)
		}
		find, sizes := v.Locator(), make([]int, len(revs))
		if err := find.Find(revs, sizes); err != nil {
			t.Errorf("%s: Find failed: %v", what, err)
		}
		read := v.Read(find.Locations)
		for i := range revs {
			kv, rev, err := read.Next()
			var damage *CorruptError
			if errors.As(err, &damage) && sizes[i] != len(payload(rev)) {
				break
			}
			if err != nil || len(kv) != sizes[i] {
				t.Errorf("%s: read %d bytes, want %d (error: %v)", what, len(kv), sizes[i], err)
				break
			}
			check(what, rev, kv)
		}
	}
	readAll("whole")
	if repaired > 0 {
		t.Errorf("got %d repairs without damage, want 0", repaired)
	}
	g := v.set.sealed[0]
	flipAll := func(how string, flip func(off int64, mask byte)) {
		for off := int64(headerBytes); off < g.info.Bytes; off++ {
			for _, mask := range []byte{1, 0x80} {
				before, what := repaired, fmt.Sprintf("%s: byte %d, bits %#x", how, off, mask)
				flip(off, mask)
				failed := v.Local().Scan(base.Revision{}, base.Revision{Main: 100}, func(Record) bool { return true }) != nil
				if !failed ||
					!slices.ContainsFunc(revs, func(rev base.Revision) bool { _, err := v.Local().Get(rev); return err != nil }) {
					t.Errorf("%s: a local read finds no damage", what)
				}
				readAll(what)
				flip(off, mask)
				if repaired == before {
					t.Errorf("%s: the damage was not repaired", what)
				}
			}
		}
	}
	if m := g.file.mapping.Load(); m != nil { // a simulated disk's mapping is on the heap
		flipAll("mapped", func(off int64, mask byte) { m.data[off] ^= mask })
	}
	g.file.mapping.Store(nil)
	flipAll("read", func(off int64, mask byte) {
		if err := mem.Corrupt(g.file.name, off, mask); err != nil {
			t.Fatal(err)
		}
	})
	bad := disk.Inject(memfs.Rule{Op: memfs.OpRead, Name: "*.seg", Err: errors.New("bad sector")})
	readAll("bad sector")
	bad.Remove()
	v.Release()
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
