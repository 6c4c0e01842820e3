package etcddb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"

	"keelson/internal/base"
)

// records returns n records of the given size. Every fifth record is a tombstone.
func records(n, size int) func(func(base.Revision, bool, []byte) bool) error {
	return func(yield func(base.Revision, bool, []byte) bool) error {
		payload := make([]byte, size) // reused, as Content.Records allows
		for i := range n {
			copy(payload, fmt.Sprintf("payload %d", i))
			if !yield(base.Revision{Main: int64(2 + i/3), Sub: int64(i % 3)}, i%5 == 4, payload) {
				return nil
			}
		}
		return nil
	}
}

func sample() *Content {
	return &Content{
		Applied: 77, AppliedTerm: 3, ConfState: []byte(`{"voters":[1]}`), CompactRev: 9,
		StorageVersion: "3.7.0", ClusterVersion: "3.7.0", Downgrade: []byte(`{"enabled":true}`),
		Members: []Member{{ID: 0x1234, JSON: []byte(`{"id":4660}`)}}, Removed: []base.MemberID{5},
		Leases: []Lease{{ID: -1, TTL: 5}, {ID: 7, TTL: 60, Remaining: 30}}, Alarms: []Alarm{{Member: 8, Kind: 1}},
		Records: records(100, 50),
	}
}

// encoded returns the file of a content.
func encoded(t testing.TB, c *Content) []byte {
	t.Helper()
	p, err := NewPlan(t.Context(), c)
	must(t, err)
	var b bytes.Buffer
	must(t, p.Write(t.Context(), &b))
	if int64(b.Len()) != p.Bytes() {
		t.Fatalf("Write wrote %d bytes, want the planned %d", b.Len(), p.Bytes())
	}
	return b.Bytes()
}

// written writes a content to a file and returns its name.
func written(t testing.TB, c *Content) (name string) {
	t.Helper()
	name = filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(name, encoded(t, c), 0o600))
	return name
}

// opened opens the file with bbolt and checks it.
func opened(t testing.TB, name string) *bolt.DB {
	t.Helper()
	db, err := bolt.Open(name, 0o600, nil)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	check(t, db)
	return db
}

func check(t testing.TB, db *bolt.DB) {
	t.Helper()
	err := db.View(func(tx *bolt.Tx) (all error) {
		for err := range tx.Check() {
			all = errors.Join(all, err)
		}
		return all
	})
	must(t, err)
}

// TestWrite checks that every bucket and key is the same as in etcd.
func TestWrite(t *testing.T) {
	db := opened(t, written(t, sample()))
	compact := []byte{0, 0, 0, 0, 0, 0, 0, 9, '_', 0, 0, 0, 0, 0, 0, 0, 0}
	want := map[string]map[string]string{
		"meta": {"consistent_index": "\x00\x00\x00\x00\x00\x00\x00\x4d", "term": "\x00\x00\x00\x00\x00\x00\x00\x03",
			"confState": `{"voters":[1]}`, "storageVersion": "3.7.0",
			"scheduledCompactRev": string(compact), "finishedCompactRev": string(compact)},
		"cluster":         {"clusterVersion": "3.7.0", "downgrade": `{"enabled":true}`},
		"members":         {"1234": `{"id":4660}`},
		"members_removed": {"5": "removed"},
		"lease": {"\x00\x00\x00\x00\x00\x00\x00\x07": "\x08\x07\x10\x3c\x18\x1e",
			"\xff\xff\xff\xff\xff\xff\xff\xff": "\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x10\x05"},
		"alarm": {"\x08\x08\x10\x01": ""},
		"auth":  {}, "authRoles": {}, "authUsers": {},
	}
	err := db.View(func(tx *bolt.Tx) error {
		for bucket, pairs := range want {
			b := tx.Bucket([]byte(bucket))
			if b == nil {
				t.Errorf("bucket %s is missing", bucket)
				continue
			}
			if n := b.Stats().KeyN; n != len(pairs) {
				t.Errorf("bucket %s holds %d keys, want %d", bucket, n, len(pairs))
			}
			for k, v := range pairs {
				if got := b.Get([]byte(k)); got == nil || string(got) != v {
					t.Errorf("bucket %s: Get(%q) = %q, want %q", bucket, k, got, v)
				}
			}
		}
		i := 0
		return tx.Bucket([]byte("key")).ForEach(func(k, v []byte) error {
			key := base.AppendRevision(nil, base.Revision{Main: int64(2 + i/3), Sub: int64(i % 3)}, i%5 == 4)
			if !bytes.Equal(k, key) || !bytes.HasPrefix(v, fmt.Appendf(nil, "payload %d", i)) {
				return fmt.Errorf("record %d: %x = %q", i, k, v)
			}
			i++
			return nil
		})
	})
	must(t, err)
}

// TestNeverCompacted checks that without a compaction and a cluster version their keys are missing.
func TestNeverCompacted(t *testing.T) {
	c := sample()
	c.CompactRev, c.ClusterVersion, c.Downgrade = -1, "", nil
	_ = opened(t, written(t, c)).View(func(tx *bolt.Tx) error {
		for bucket, key := range map[string]string{"meta": "scheduledCompactRev", "cluster": "clusterVersion"} {
			if tx.Bucket([]byte(bucket)).Get([]byte(key)) != nil {
				t.Errorf("bucket %s has key %s, want it absent", bucket, key)
			}
		}
		return nil
	})
}

// TestGoesOn checks that bbolt can change the file: append, delete all over the tree, and add entries
// to every bucket.
func TestGoesOn(t *testing.T) {
	c := sample()
	c.Records = records(3000, 900)
	db := opened(t, written(t, c))
	for round := range 5 {
		err := db.Update(func(tx *bolt.Tx) error {
			keys := tx.Bucket([]byte("key"))
			for i := range 3000 {
				key := base.AppendRevision(nil, base.Revision{Main: int64(2 + i/3), Sub: int64(i % 3)}, i%5 == 4)
				if i%5 == round && i%7 != 0 {
					if err := keys.Delete(key); err != nil {
						return err
					}
				}
			}
			for i := range 500 {
				rev := base.Revision{Main: int64(5000 + round*500 + i)}
				if err := keys.Put(base.AppendRevision(nil, rev, false), make([]byte, i*10)); err != nil {
					return err
				}
			}
			for _, b := range []string{"alarm", "auth", "lease", "members", "meta"} {
				if err := tx.Bucket([]byte(b)).Put(fmt.Appendf(nil, "new %d", round), make([]byte, 300)); err != nil {
					return err
				}
			}
			return nil
		})
		must(t, err)
		check(t, db)
	}
	_ = db.View(func(tx *bolt.Tx) error {
		if n := tx.Bucket([]byte("key")).Stats().KeyN; n < 2500+3000/7 || n > 2500+3000/7+5 {
			t.Errorf("the key bucket has %d records, want %d to %d", n, 2500+3000/7, 2500+3000/7+5)
		}
		return nil
	})
}

// TestDense checks that for all lengths of values the file is only a little larger than the values,
// and memory does not grow with their number.
func TestDense(t *testing.T) {
	for _, size := range []int{0, 100, 500, 1200, 2100, 3000, 4096, 9000, 70_000} {
		n := 8_000_000 / (size + 40)
		payload := make([]byte, size)
		c := &Content{CompactRev: -1, Records: func(yield func(base.Revision, bool, []byte) bool) error {
			for i := 0; i < n && yield(base.Revision{Main: int64(i)}, false, payload); i++ {
			}
			return nil
		}}
		p, err := NewPlan(t.Context(), c)
		must(t, err)
		net := int64(n * (size + entryBytes + base.RevisionBytes))
		if p.Bytes() > net+net/7 {
			t.Errorf("values of %d bytes: the file has %d bytes for %d of data, want at most 1/7 overhead",
				size, p.Bytes(), net)
		}
		allocs := testing.AllocsPerRun(1, func() {
			if err := p.Write(t.Context(), io.Discard); err != nil {
				t.Error(err)
			}
		})
		if pages := float64(p.Bytes() / pageBytes); allocs > pages+200 {
			t.Errorf("values of %d bytes: %v allocations for %v pages, want at most one per page plus 200",
				size, allocs, pages)
		}
	}
}

// TestWriteFails covers a canceled context, a source that fails or changes, a full disk, and content
// that does not fit in a database.
func TestWriteFails(t *testing.T) {
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := NewPlan(gone, sample()); !errors.Is(err, context.Canceled) {
		t.Errorf("NewPlan error = %v, want context.Canceled", err)
	}
	c := sample()
	p, err := NewPlan(t.Context(), c)
	must(t, err)
	if err := p.Write(gone, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("Write error = %v, want context.Canceled", err)
	}
	for after := range 4 {
		if err := p.Write(t.Context(), &fullAfter{left: after}); !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("Write to a writer that is full after %d writes = %v, want io.ErrShortWrite", after, err)
		}
	}
	c.Records = records(4000, 50)
	if err := p.Write(t.Context(), io.Discard); err == nil {
		t.Error("a content that has changed is written")
	}
	broken := errors.New("broken record")
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		yield(base.Revision{Main: 2}, false, []byte("x"))
		return broken
	}
	if _, err := NewPlan(t.Context(), c); !errors.Is(err, broken) {
		t.Errorf("NewPlan with a failing source: error = %v, want the injected error", err)
	}
	for _, size := range []int{10, 2000} { // inline, and in pages
		c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
			_ = yield(base.Revision{Main: 3}, false, make([]byte, size)) && yield(base.Revision{Main: 2}, false, nil)
			return nil
		}
		if _, err := NewPlan(t.Context(), c); !errors.Is(err, errOrder) {
			t.Errorf("NewPlan with records out of order: error = %v, want errOrder", err)
		}
	}
	for _, e := range []AuthEntry{
		{Bucket: "nobody"},
		{Bucket: "auth"},
		{Bucket: "auth", Key: make([]byte, maxKeyBytes+1)},
	} {
		c := sample()
		c.Auth = []AuthEntry{e}
		if _, err := NewPlan(t.Context(), c); err == nil {
			t.Errorf("an entry of %d bytes in %q is taken", len(e.Key), e.Bucket)
		}
	}
}

// fullAfter is a writer that fails after the given number of writes.
type fullAfter struct{ left int }

func (f *fullAfter) Write(b []byte) (int, error) {
	f.left--
	if f.left < 0 {
		return 0, io.ErrShortWrite
	}
	return len(b), nil
}

func TestConfState(t *testing.T) {
	for want, in := range map[string][2][]uint64{
		`{"voters":[1,2],"auto_leave":false}`:              {{1, 2}, nil},
		`{"voters":[1],"learners":[9],"auto_leave":false}`: {{1}, {9}},
	} {
		if got, err := ConfState(in[0], in[1]); err != nil || string(got) != want {
			t.Errorf("ConfState = %s, %v; want %s, nil", got, err, want)
		}
	}
}
