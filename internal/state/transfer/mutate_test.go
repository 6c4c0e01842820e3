package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/etcddb"
)

// importBytes imports a database like a restore, or like the first startup on etcd's data
// directory, and then uses the store. It reports whether the import succeeded.
func importBytes(t *testing.T, b []byte) bool {
	t.Helper()
	disk := memfs.NewMem()
	must(t, disk.MkdirAll(snapDir))
	must(t, vfs.WriteFile(disk, "db", b))
	f, err := etcddb.Read(disk, "db")
	if err != nil {
		return false
	}
	defer f.Close()
	in, err := Import(t.Context(), options(disk), &f.Content, Edit{}, nil)
	if err != nil {
		return false
	}
	defer func() { must(t, in.Discard()) }()
	store, err := in.Open(storeConfig())
	if err != nil {
		return false
	}
	defer store.Close()
	tx := store.Begin()
	must(t, tx.Put([]byte("later"), []byte("v"), 0))
	tx.End()
	store.Publish()
	for store.CompactionPending() {
		_, err := store.CompactStep(100)
		must(t, err)
	}
	_, _, err = store.HashKV(context.Background(), 0)
	must(t, err)
	return true
}

// TestMutatedDatabases checks that a damaged database is rejected, or imported if the damage cannot be
// detected, and never causes a panic or excessive memory use.
func TestMutatedDatabases(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	n := newNode(t)
	n.write(1, 60, 40)
	n.compact(20)
	db, _ := n.db()
	if !importBytes(t, db) {
		t.Fatal("the intact database is refused")
	}
	const pageBytes = 4096
	var used []int // bytes that are not padding
	for i, c := range db {
		if c != 0 {
			used = append(used, i)
		}
	}
	rng := rand.New(rand.NewPCG(7, 7))
	pages := len(db) / pageBytes
	taken := 0
	for i := range 3000 {
		b := bytes.Clone(db)
		switch kind := i % 8; kind {
		case 0:
			b = b[:rng.IntN(len(b))]
		case 1:
			clear(b[rng.IntN(pages)*pageBytes:][:pageBytes])
		case 2:
			copy(b[rng.IntN(pages)*pageBytes:][:pageBytes], db[rng.IntN(pages)*pageBytes:])
		default:
			for range kind - 2 {
				at := used[rng.IntN(len(used))] - rng.IntN(8) // numbers start with zeros
				b[max(0, at)] ^= 1 << rng.IntN(8)
			}
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if importBytes(t, b) {
			taken++
		}
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > 64<<20 {
			t.Errorf("mutation %d allocated %d bytes, want at most 64 MiB", i, n)
		}
	}
	t.Logf("%d of 3000 were taken", taken)
}

// TestImpossibleRevisions imports revisions that no store can have.
func TestImpossibleRevisions(t *testing.T) {
	n := newNode(t)
	n.write(3, 20, 40)
	db, _ := n.db()
	at := bytes.Index(db, base.AppendRevision(nil, base.Revision{Main: 2}, false))
	if at < 0 {
		t.Fatal("the first record is not there")
	}
	for _, rev := range []base.Revision{{Main: 0, Sub: 1}, {Main: 2, Sub: math.MaxUint32 + 1}} {
		b := bytes.Clone(db)
		binary.BigEndian.PutUint64(b[at:], uint64(rev.Main))
		binary.BigEndian.PutUint64(b[at+9:], uint64(rev.Sub))
		if importBytes(t, b) {
			t.Errorf("the import accepted revision %v, want an error", rev)
		}
	}
}
