package etcddb

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// These tests compare the layout with bbolt: for all sizes its checker finds no error, and
// bbolt and Read return what was written.

// shaped returns a Content whose sizes depend on the seed, and a listing of everything in it.
func shaped(seed uint64, records, entries int, maxValue int) (*Content, []string) {
	rng := rand.New(rand.NewPCG(seed, 1))
	bytesOf := func(limit int) []byte {
		b := make([]byte, rng.IntN(limit+1))
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return b
	}
	c := &Content{CompactRev: -1, StorageVersion: "3.7.0"}
	have := map[string]string{}
	for i := range entries {
		bucket := AuthBuckets()[rng.IntN(3)]
		key := fmt.Appendf(bytesOf(1+rng.IntN(1+i%7*300)), "%d", rng.IntN(entries))
		value := bytesOf(1 + rng.IntN(1+i%5*500))
		c.Auth = append(c.Auth, AuthEntry{bucket, key, value})
		have[fmt.Sprintf("%s %x", bucket, key)] = fmt.Sprintf("%x", value)
	}
	for range entries * 3 {
		c.Leases = append(c.Leases, Lease{ID: base.LeaseID(rng.Uint64()), TTL: int64(rng.IntN(1000))})
	}
	for _, l := range c.Leases {
		have[fmt.Sprintf("lease %016x", uint64(l.ID))] = fmt.Sprintf("%x", l.appendTo(nil))
	}
	type record struct {
		rev       base.Revision
		tombstone bool
		payload   []byte
	}
	all := make([]record, records)
	rev := base.Revision{Main: 1}
	for i := range all {
		rev.Sub++
		if rng.IntN(2) == 0 {
			rev = base.Revision{Main: rev.Main + 1 + rng.Int64N(1<<20)}
		}
		limit := maxValue
		if rng.IntN(3) > 0 {
			limit = min(limit, 100)
		}
		all[i] = record{rev, rng.IntN(4) == 0, bytesOf(limit)}
		have[fmt.Sprintf("key %x", base.AppendRevision(nil, rev, all[i].tombstone))] = fmt.Sprintf("%x", all[i].payload)
	}
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		for _, r := range all {
			if !yield(r.rev, r.tombstone, r.payload) {
				break
			}
		}
		return nil
	}
	var want []string
	for k, v := range have {
		want = append(want, k+" = "+v)
	}
	return c, want
}

// holds reads the file with both readers and compares the content.
func holds(t *testing.T, c *Content, want []string) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(name, encoded(t, c), 0o600))
	rest := map[string]bool{}
	for _, w := range want {
		rest[w] = true
	}
	counted := 0
	one := func(bucket string, k, v []byte) {
		if bucket == "meta" || bucket == "cluster" {
			return
		}
		counted++
		line := fmt.Sprintf("%s %x = %x", bucket, k, v)
		if !rest[line] {
			t.Fatalf("the database has an unexpected entry: %.100s", line)
		}
	}
	db := opened(t, name)
	_ = db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(bucket []byte, b *bolt.Bucket) error {
			var last []byte
			return b.ForEach(func(k, v []byte) error {
				if bytes.Compare(last, k) >= 0 {
					t.Fatalf("bucket %s: key %x follows %x, want ascending keys", bucket, k, last)
				}
				last = k
				if !bytes.Equal(b.Get(k), v) {
					t.Fatalf("bucket %s: Get(%x) differs from the value that ForEach returned", bucket, k)
				}
				one(string(bucket), k, v)
				return nil
			})
		})
	})
	if counted != len(want) {
		t.Fatalf("bbolt found %d entries, want %d", counted, len(want))
	}
	counted = 0
	var bucket string
	var buckets []string
	size, err := Scan(vfs.OS{}, filepath.ToSlash(name), func(b string) error {
		bucket, buckets = b, append(buckets, b)
		return nil
	}, func(k, v []byte) error { one(bucket, k, v); return nil })
	if err != nil || counted != len(want) {
		t.Fatalf("our reader found %d entries, want %d (error: %v)", counted, len(want), err)
	}
	if info, err := os.Stat(name); err != nil || info.Size() != size {
		t.Errorf("want a file of %d bytes, but Stat = %v, %v", size, info, err)
	}
	const all = "alarm auth authRoles authUsers cluster key lease members members_removed meta"
	if got := strings.Join(buckets, " "); got != all {
		t.Errorf("buckets = %q, want %q", got, all)
	}
}

// TestLayouts covers everything from an empty database to three levels of branch pages, including a
// branch whose keys do not fit in one page.
func TestLayouts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, s := range []struct{ records, entries, maxValue int }{
		{0, 0, 0}, {1, 1, 0}, {5, 10, 100}, {300, 200, 3000}, {40, 3, 300_000}, {40_000, 1000, 1500}, {2, 3000, 10},
	} {
		for seed := range uint64(3) {
			c, want := shaped(seed, s.records, s.entries, s.maxValue)
			holds(t, c, want)
		}
	}
	c := &Content{CompactRev: -1, Records: records(0, 0)}
	var want []string
	for i := range 20 {
		key := fmt.Appendf(bytes.Repeat([]byte{'k'}, 30_000), "%02d", i)
		c.Auth = append(c.Auth, AuthEntry{"auth", key, []byte("v")})
		want = append(want, fmt.Sprintf("auth %x = %x", key, "v"))
	}
	holds(t, c, want)
}

func FuzzLayout(f *testing.F) {
	f.Add(uint64(1), uint16(100), uint16(20), uint32(500))
	f.Add(uint64(2), uint16(5000), uint16(0), uint32(10))
	f.Add(uint64(3), uint16(30), uint16(2000), uint32(90_000))
	f.Fuzz(func(t *testing.T, seed uint64, records, entries uint16, maxValue uint32) {
		values := int(maxValue) % 200_000
		c, want := shaped(seed, int(records)%(20_000_000/(values+1000)), int(entries)%3000, values)
		holds(t, c, want)
	})
}
