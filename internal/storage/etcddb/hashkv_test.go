package etcddb

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// change is a record in a test.
type change struct {
	rev       base.Revision
	tombstone bool
	key       string
	payload   []byte
}

// randomStore returns the records of a random store, as they would be after a compaction.
func randomStore(t *testing.T, r *rand.Rand, n int) (all []change, compacted int64) {
	compacted = r.Int64N(int64(n)+3) - 1
	exists := map[string]bool{}
	var history []change
	for i := range n {
		key := fmt.Sprint("key", r.IntN(1+n/3))
		c := change{rev: base.Revision{Main: int64(i + 2)}, key: key, tombstone: exists[key] && r.IntN(3) == 0}
		exists[key] = !c.tombstone
		kv := &mvccpb.KeyValue{Key: []byte(key)}
		if !c.tombstone {
			kv.ModRevision, kv.Value = c.rev.Main, bytes.Repeat([]byte{'v'}, r.IntN(300))
		}
		var err error
		c.payload, err = proto.Marshal(kv)
		must(t, err)
		history = append(history, c)
	}
	newest := map[string]int64{}
	for _, c := range history {
		if c.rev.Main <= compacted {
			newest[c.key] = c.rev.Main
		}
	}
	for _, c := range history {
		if c.rev.Main > compacted || newest[c.key] == c.rev.Main && (!c.tombstone || c.rev.Main == compacted) {
			all = append(all, c)
		}
	}
	return all, compacted
}

// etcdHash is HashKV as etcd computes it.
func etcdHash(all []change, compacted int64) uint32 {
	keep := map[string]int64{}
	for _, c := range all {
		delete(keep, c.key)
		if !c.tombstone {
			keep[c.key] = c.rev.Main
		}
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	sum.Write([]byte("key"))
	for _, c := range all {
		if c.rev.Main <= compacted && len(keep) > 0 && keep[c.key] != c.rev.Main || c.rev.Main == compacted && c.tombstone {
			continue
		}
		sum.Write(base.AppendRevision(nil, c.rev, c.tombstone))
		sum.Write(c.payload)
	}
	return sum.Sum32()
}

// TestTapAndHash checks that RecordTap finds the records of a file while it is written, and that the one-pass
// hash equals etcd's. Some stores are so small that their bucket is inside the root page.
func TestTapAndHash(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 300 {
		all, compacted := randomStore(t, r, 1+r.IntN(200))
		c := sample()
		c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
			for _, c := range all {
				if !yield(c.rev, c.tombstone, c.payload) {
					break
				}
			}
			return nil
		}
		h := NewKVHasher(compacted)
		var found []change
		tap := &RecordTap{Yield: func(rev base.Revision, tombstone bool, payload []byte) {
			h.Add(rev, tombstone, payload)
			found = append(found, change{rev: rev, tombstone: tombstone})
		}}
		for b := encoded(t, c); len(b) > 0; {
			n := min(len(b), 1+r.IntN(9000))
			if _, err := tap.Write(b[:n]); err != nil {
				t.Fatal(err)
			}
			b = b[n:]
		}
		if len(found) != len(all) {
			t.Fatalf("%d records, want %d", len(found), len(all))
		}
		for i, f := range found {
			if f.rev != all[i].rev || f.tombstone != all[i].tombstone {
				t.Fatalf("record %d is %v, want %v", i, f, all[i])
			}
		}
		if want := etcdHash(all, compacted); h.Sum() != want {
			t.Fatalf("hash %d, want %d: %d records, compacted at %d", h.Sum(), want, len(all), compacted)
		}
	}
}
