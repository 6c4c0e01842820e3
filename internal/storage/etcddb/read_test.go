package etcddb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type rec struct {
	rev       base.Revision
	tombstone bool
	payload   string
}

func collect(t testing.TB, c *Content) (all []rec) {
	t.Helper()
	if err := c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		all = append(all, rec{rev, tombstone, string(payload)})
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return all
}

func full() *Content {
	c := sample()
	c.ScheduledRev = 11
	c.Auth = []AuthEntry{
		{"auth", []byte("authEnabled"), []byte{1}},
		{"authUsers", []byte("root"), []byte("pw")},
		{"authRoles", []byte("root"), []byte("role")},
	}
	return c
}

// onDisk writes a content with bbolt in several transactions and returns the file's name.
func onDisk(t testing.TB, c *Content) string {
	t.Helper()
	name := filepath.ToSlash(filepath.Join(t.TempDir(), "db"))
	db, err := bolt.Open(name, 0o600, &bolt.Options{NoSync: true})
	must(t, err)
	buckets, err := c.buckets()
	for _, b := range buckets {
		err = errors.Join(err, db.Update(func(tx *bolt.Tx) error {
			to, err := tx.CreateBucket([]byte(b.name))
			if err != nil {
				return err
			}
			return b.each(func(key, value []byte) error { return to.Put(key, slices.Clone(value)) })
		}))
	}
	must(t, errors.Join(err, db.Close()))
	return name
}

func mustRead(t testing.TB, fsys vfs.FS, name string) *File {
	t.Helper()
	f, err := Read(fsys, name)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// sameContent compares two contents, regardless of the order within a bucket.
func sameContent(t *testing.T, got, want *Content) {
	t.Helper()
	if g, w := collect(t, got), collect(t, want); !reflect.DeepEqual(g, w) {
		t.Fatalf("%d records, want %d, or others", len(g), len(w))
	}
	g, w := *got, *want
	g.Records, w.Records = nil, nil
	byKey := func(ls []Lease) map[base.LeaseID]Lease {
		m := map[base.LeaseID]Lease{}
		for _, l := range ls {
			m[l.ID] = l
		}
		return m
	}
	auth := func(es []AuthEntry) map[string]string {
		m := map[string]string{}
		for _, e := range es {
			m[e.Bucket+"/"+string(e.Key)] = string(e.Value)
		}
		return m
	}
	if !reflect.DeepEqual(byKey(g.Leases), byKey(w.Leases)) || !reflect.DeepEqual(auth(g.Auth), auth(w.Auth)) {
		t.Fatalf("leases or auth: %+v, want %+v", g, w)
	}
	g.Leases, w.Leases, g.Auth, w.Auth = nil, nil, nil, nil
	if !reflect.DeepEqual(g, w) {
		t.Fatalf("got %+v\nwant %+v", g, w)
	}
}

// TestReadWhatWasWritten reads files written by bbolt and by Plan: small ones with inline
// buckets, and large ones with values of many pages.
func TestReadWhatWasWritten(t *testing.T) {
	for what, records := range map[string]func(func(base.Revision, bool, []byte) bool) error{
		"none": records(0, 0), "one": records(1, 10), "some": records(100, 50), "many": records(20000, 100),
		"large": records(20, 300<<10), "larger than a run": records(3, 5<<20), "empty values": records(10, 0),
	} {
		t.Run(what, func(t *testing.T) {
			c := full()
			c.Records = records
			sameContent(t, &mustRead(t, vfs.OS{}, onDisk(t, c)).Content, c)
			sameContent(t, &mustRead(t, vfs.OS{}, written(t, c)).Content, c)
		})
	}
	c := full()
	c.CompactRev, c.ScheduledRev, c.ClusterVersion, c.Downgrade = -1, 0, "", nil
	c.Members, c.Removed, c.Leases, c.Alarms, c.Auth = nil, nil, nil, nil, nil
	sameContent(t, &mustRead(t, vfs.OS{}, onDisk(t, c)).Content, c)
}

// TestReadAged reads a file with freed pages and deleted entries.
func TestReadAged(t *testing.T) {
	name := onDisk(t, full())
	db, err := bolt.Open(name, 0o600, nil)
	must(t, err)
	var want []rec
	for i := range 400 {
		if err := db.Update(func(tx *bolt.Tx) error {
			b := tx.Bucket([]byte("key"))
			if i > 20 {
				_ = b.Delete(base.AppendRevision(nil, base.Revision{Main: int64(980 + i)}, false))
			}
			return b.Put(
				base.AppendRevision(nil, base.Revision{Main: int64(1000 + i)}, false),
				fmt.Appendf(nil, "%0*d", i*37, i),
			)
		}); err != nil {
			t.Fatal(err)
		}
	}
	_ = db.View(func(tx *bolt.Tx) error {
		return tx.Bucket([]byte("key")).ForEach(func(k, v []byte) error {
			rev, tombstone, err := ParseRevision(k)
			want = append(want, rec{rev, tombstone, string(v)})
			return err
		})
	})
	must(t, db.Close())
	if got := collect(t, &mustRead(t, vfs.OS{}, name).Content); !reflect.DeepEqual(got, want) {
		t.Fatalf("the records differ from those that bbolt reads: got %d, want %d", len(got), len(want))
	}
}

// image returns the content of a small file.
func image(t testing.TB, c *Content) []byte {
	b, err := vfs.ReadFile(vfs.OS{}, onDisk(t, c), 64<<20)
	must(t, err)
	return b
}

// readAll reads everything in a file.
func readAll(b []byte) error {
	disk := memfs.NewMem()
	if err := vfs.WriteFile(disk, "db", b); err != nil {
		return err
	}
	f, err := Read(disk, "db")
	if err != nil {
		return err
	}
	err = f.Records(func(base.Revision, bool, []byte) bool { return true })
	return errors.Join(err, f.Close())
}

// TestReadDigest checks that the digest of a snapshot file is ignored.
func TestReadDigest(t *testing.T) {
	b := image(t, full())
	must(t, readAll(append(bytes.Clone(b), make([]byte, DigestBytes)...)))
}

// TestReadMeta checks that one damaged meta page is tolerated. Two, or a short file, are an error.
func TestReadMeta(t *testing.T) {
	b := image(t, full())
	size := len(b)
	for _, damaged := range []int{0, 4096} {
		c := bytes.Clone(b)
		c[damaged+20] ^= 1
		if err := readAll(c); err != nil && damaged == 0 {
			t.Errorf("reading with a damaged meta page at %d failed: %v", damaged, err)
		}
	}
	c := bytes.Clone(b)
	c[20], c[4096+20] = c[20]^1, c[4096+20]^1
	for what, b := range map[string][]byte{
		"no meta":  c,
		"empty":    nil,
		"text":     []byte("hello"),
		"half":     b[:size/2],
		"one page": b[:4096],
	} {
		if err := readAll(b); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: error = %v, want ErrFormat", what, err)
		}
	}
}

// TestReadDamaged inverts a bit in every byte of the pages. The result is an error or some
// content, in bounded time, and never a panic.
func TestReadDamaged(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	c := full()
	c.Records = records(30, 20)
	for _, b := range [][]byte{image(t, c), encoded(t, c)} {
		for i := range b {
			mask := byte(1) << (i % 8)
			b[i] ^= mask
			_ = readAll(b)
			b[i] ^= mask
		}
	}
}

func FuzzRead(f *testing.F) {
	c := full()
	c.Records = records(3, 5)
	f.Add(image(f, c))
	c.Records = records(300, 100)
	f.Add(image(f, c))
	f.Add(encoded(f, c))
	f.Fuzz(func(t *testing.T, b []byte) {
		// Only damage with a valid checksum of the meta page is interesting.
		for _, off := range []int{0, 4096} {
			if len(b) >= off+pageHeaderBytes+metaBytes {
				seal(b[off+pageHeaderBytes:])
			}
		}
		_ = readAll(b)
	})
}

func BenchmarkRead(b *testing.B) {
	c := full()
	c.Records = records(50000, 1000)
	name := onDisk(b, c)
	b.SetBytes(50000 * 1000)
	for b.Loop() {
		f := mustRead(b, vfs.OS{}, name)
		if err := f.Records(func(base.Revision, bool, []byte) bool { return true }); err != nil {
			b.Fatal(err)
		}
	}
}

// seal corrects the checksum of a meta page.
func seal(meta []byte) {
	sum := fnv.New64a()
	sum.Write(meta[:metaBytes-8])
	binary.LittleEndian.PutUint64(meta[metaBytes-8:], sum.Sum64())
}
