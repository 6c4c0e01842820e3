package proxy

import (
	"bytes"
	"container/list"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Cache limits. cacheEntries matches etcd. Responses larger than maxCachedResponseBytes are not cached.
const (
	cacheEntries           = 2048
	maxCachedResponseBytes = 1 << 20
)

// cache is an LRU cache of range responses.
//
// A write through this proxy evicts the responses that it may change. A response that was requested
// before a write can arrive after it, and must not be cached. Each request is therefore registered with
// the begin method, and a write removes the affected registrations too.
type cache struct {
	mu struct {
		sync.Mutex
		entries   map[string]*cacheEntry // by request
		recent    *list.List             // of *cacheEntry, most recently used first
		bytes     int
		single    map[string]map[*cacheEntry]struct{} // single-key requests, by key
		ranges    map[*cacheEntry]struct{}            // all other requests
		compacted int64
	}
	maxBytes int
	changed  func(entries int) // called after each change with the mutex held
}

// cacheEntry is a cached response, or a registered request that has no response yet, in which case the
// place field is nil.
type cacheEntry struct {
	request  string
	key, end []byte
	pinned   bool // the request is for a fixed revision, so writes do not affect it
	response *pb.RangeResponse
	bytes    int
	place    *list.Element
	struck   bool
}

func newCache(maxBytes int, changed func(int)) *cache {
	c := &cache{maxBytes: maxBytes, changed: changed}
	c.mu.entries, c.mu.recent = map[string]*cacheEntry{}, list.New()
	c.mu.single, c.mu.ranges = map[string]map[*cacheEntry]struct{}{}, map[*cacheEntry]struct{}{}
	c.mu.compacted = -1
	return c
}

// cacheKey returns the cache key for a request. The key does not depend on the Serializable field.
func cacheKey(r *pb.RangeRequest) string {
	if !r.Serializable {
		r = proto.CloneOf(r)
		r.Serializable = true
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil { // the request was decoded before
		panic(err)
	}
	return string(b)
}

// get returns the cached response, or nil. Requests for a compacted revision are left to the cluster,
// which checks permissions before it reports the compaction.
func (c *cache) get(r *pb.RangeRequest) *pb.RangeResponse {
	key := cacheKey(r)
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.mu.entries[key]
	if e == nil {
		return nil
	}
	if r.Revision > 0 && r.Revision < c.mu.compacted {
		c.dropLocked(e)
		return nil
	}
	c.mu.recent.MoveToFront(e.place)
	return e.response
}

// begin registers a request. The caller must call the end method afterward.
func (c *cache) begin(r *pb.RangeRequest) *cacheEntry {
	e := &cacheEntry{request: cacheKey(r), key: r.Key, end: r.RangeEnd, pinned: r.Revision > 0}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.indexLocked(e)
	return e
}

// responseBytes returns the approximate memory use of a response.
func responseBytes(r *pb.RangeResponse) int { return proto.Size(r) + structBytes*len(r.Kvs) }

// end finishes a registered request and caches its response, which is nil if the request failed.
func (c *cache) end(e *cacheEntry, response *pb.RangeResponse) {
	size := 4*structBytes + len(e.request) + 2*len(e.key) + len(e.end)
	if response != nil {
		size += responseBytes(response)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if response == nil || e.struck || size > maxCachedResponseBytes {
		c.unindexLocked(e)
		return
	}
	if old := c.mu.entries[e.request]; old != nil {
		c.dropLocked(old)
	}
	e.response, e.bytes, e.place = response, size, c.mu.recent.PushFront(e)
	c.mu.entries[e.request] = e
	c.mu.bytes += size
	for len(c.mu.entries) > cacheEntries || c.mu.bytes > c.maxBytes {
		c.dropLocked(c.mu.recent.Back().Value.(*cacheEntry))
	}
	c.changed(len(c.mu.entries))
}

// compact sets the compaction revision. From then on, the get method ignores responses at older revisions.
func (c *cache) compact(rev int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.compacted = max(c.mu.compacted, rev)
}

// invalidate evicts the responses that a write to [key, end) may change. An empty end means one key.
func (c *cache) invalidate(key, end []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(end) == 0 {
		for e := range c.mu.single[string(key)] {
			c.strikeLocked(e)
		}
	} else {
		for k, all := range c.mu.single {
			if within([]byte(k), key, end) {
				for e := range all {
					c.strikeLocked(e)
				}
			}
		}
	}
	for e := range c.mu.ranges {
		if overlap(e.key, e.end, key, end) {
			c.strikeLocked(e)
		}
	}
	c.changed(len(c.mu.entries))
}

// within reports whether a key is in a range. An end of "\x00" means that the range is unbounded.
func within(k, key, end []byte) bool {
	return bytes.Compare(k, key) >= 0 && (bytes.Equal(end, []byte{0}) || bytes.Compare(k, end) < 0)
}

// overlap reports whether [aKey, aEnd) and [bKey, bEnd) have a key in common. The first must be a range; the
// second may be a single key.
func overlap(aKey, aEnd, bKey, bEnd []byte) bool {
	if len(bEnd) == 0 {
		return within(bKey, aKey, aEnd)
	}
	return within(aKey, bKey, bEnd) || within(bKey, aKey, aEnd)
}

func (c *cache) strikeLocked(e *cacheEntry) {
	e.struck = true
	if e.place != nil {
		c.dropLocked(e)
	}
}

func (c *cache) dropLocked(e *cacheEntry) {
	c.mu.recent.Remove(e.place)
	delete(c.mu.entries, e.request)
	c.mu.bytes -= e.bytes
	c.unindexLocked(e)
}

func (c *cache) indexLocked(e *cacheEntry) {
	switch {
	case e.pinned:
	case len(e.end) > 0:
		c.mu.ranges[e] = struct{}{}
	case c.mu.single[string(e.key)] == nil:
		c.mu.single[string(e.key)] = map[*cacheEntry]struct{}{e: {}}
	default:
		c.mu.single[string(e.key)][e] = struct{}{}
	}
}

func (c *cache) unindexLocked(e *cacheEntry) {
	delete(c.mu.ranges, e)
	if all := c.mu.single[string(e.key)]; all != nil {
		delete(all, e)
		if len(all) == 0 {
			delete(c.mu.single, string(e.key))
		}
	}
}
