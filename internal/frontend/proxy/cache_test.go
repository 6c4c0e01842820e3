package proxy

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

func single(key string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), Serializable: true}
}

func span(key, end string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Serializable: true}
}

func fill(c *cache, r *pb.RangeRequest, count int64) {
	c.end(c.begin(r), &pb.RangeResponse{Count: count})
}

func cached(c *cache, r *pb.RangeRequest) int64 {
	response := c.get(r)
	if response == nil {
		return -1
	}
	return response.Count
}

func TestCacheInvalidation(t *testing.T) {
	requests := []*pb.RangeRequest{
		single("b"),
		span("a", "c"),
		span("c", "\x00"),
		{Key: []byte("b"), Revision: 5, Serializable: true},
	}
	for _, row := range []struct {
		key, end string
		kept     [4]bool
	}{
		{"b", "", [4]bool{false, false, true, true}},
		{"a", "", [4]bool{true, false, true, true}},
		{"c", "", [4]bool{true, true, false, true}},
		{"z", "", [4]bool{true, true, false, true}},
		{"0", "a", [4]bool{true, true, true, true}},
		{"0", "b", [4]bool{true, false, true, true}},
		{"0", "\x00", [4]bool{false, false, false, true}},
		{"bb", "cc", [4]bool{true, false, false, true}},
	} {
		size := 0
		c := newCache(64<<20, func(n int) { size = n })
		for i, r := range requests {
			fill(c, r, int64(i))
		}
		c.invalidate([]byte(row.key), []byte(row.end))
		want := 0
		for i, r := range requests {
			if row.kept[i] {
				want++
			}
			if got := cached(c, r) == int64(i); got != row.kept[i] {
				t.Errorf("after a write to [%q, %q): request %v cached = %v, want %v",
					row.key, row.end, r, got, row.kept[i])
			}
		}
		if size != want {
			t.Errorf("after a write to [%q, %q) the size is %d, want %d", row.key, row.end, size, want)
		}
	}
}

// TestCacheRace checks that a response from before a write is not cached.
func TestCacheRace(t *testing.T) {
	c := newCache(64<<20, func(int) {})
	for _, r := range []*pb.RangeRequest{single("k"), span("a", "z")} {
		e := c.begin(r)
		c.invalidate([]byte("k"), nil)
		c.end(e, &pb.RangeResponse{Count: 1})
		if got := cached(c, r); got != -1 {
			t.Errorf("%v: a stale response was cached", r)
		}
		c.end(c.begin(r), nil) // a failed request
	}
	if len(c.mu.single) != 0 || len(c.mu.ranges) != 0 {
		t.Errorf("the index still holds keys %v and ranges %v, want it empty", c.mu.single, c.mu.ranges)
	}
}

func TestCacheBoundsAndCompaction(t *testing.T) {
	c := newCache(64<<20, func(int) {})
	for i := range cacheEntries + 10 {
		fill(c, single(fmt.Sprint("k", i)), 1)
	}
	if got := cached(c, single("k9")); got != -1 {
		t.Errorf("cached(k9) = %d, want -1 because the oldest entry is evicted", got)
	}
	if got := cached(c, single("k10")); got != 1 {
		t.Errorf("cached(k10) = %d, want 1", got)
	}
	big := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, maxCachedResponseBytes)}}}
	c.end(c.begin(single("big")), big)
	if got := cached(c, single("big")); got != -1 {
		t.Error("an oversized response was cached")
	}
	old := &pb.RangeRequest{Key: []byte("o"), Revision: 5, Serializable: true}
	fill(c, old, 3)
	c.compact(5)
	if got := cached(c, old); got != 3 {
		t.Errorf("cached read at the compacted revision = %d, want 3", got)
	}
	c.compact(6)
	if got := cached(c, old); got != -1 {
		t.Errorf("cached read below the compacted revision = %d, want -1 (a miss)", got)
	}
	linear := &pb.RangeRequest{Key: []byte("l")}
	fill(c, linear, 4)
	if got := cached(c, single("l")); got != 4 {
		t.Errorf("cached(l) = %d, want 4 because a linearizable response also serves serializable reads", got)
	}
}

// A negative revision means the current one, so a write must invalidate the response.
func TestCacheNegativeRevision(t *testing.T) {
	c := newCache(64<<20, func(int) {})
	r := &pb.RangeRequest{Key: []byte("k"), Revision: -1, Serializable: true}
	fill(c, r, 1)
	c.invalidate(r.Key, nil)
	if got := c.get(r); got != nil {
		t.Errorf("cached response after a write: got %v, want none", got)
	}
}

func TestCacheIsBoundedInBytes(t *testing.T) {
	entries := 0
	c := newCache(1<<20, func(n int) { entries = n })
	for i := range 10 {
		response := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 300<<10)}}}
		c.end(c.begin(single(fmt.Sprint("k", i))), response)
	}
	if entries != 3 {
		t.Errorf("a cache of 1 MiB holds %d responses of 300 KiB, want 3", entries)
	}
}
