package traffic

import (
	"sync/atomic"
	"time"
)

// Conn counts the requests of one connection. It is safe for concurrent use. A nil Conn counts nothing.
type Conn struct {
	meter  *Meter
	client atomic.Pointer[client] // nil until Identify is called
	counts [measures]atomic.Int64 // not yet moved to a window
	phase  atomic.Uint64          // see requestStep

	watchers            atomic.Int64 // currently active
	watches, keyWatches atomic.Int64 // watches ever requested: in total, and on a single key
}

type client struct{ name, userAgent string }

// IsKnown reports whether Identify was called.
func (c *Conn) IsKnown() bool { return c == nil || c.client.Load() != nil }

// Identify sets the client's name and user agent. Both strings must be safe to print.
func (c *Conn) Identify(name, userAgent string) { c.client.Store(&client{name, userAgent}) }

func (c *Conn) identity() client {
	if known := c.client.Load(); known != nil {
		return *known
	}
	return client{name: "?"}
}

const (
	sampleEvery = 16
	// A request that exceeds either of these limits is always sampled.
	largeCPU   = time.Millisecond
	largeBytes = 64 << 10

	// Request n of a kind is sampled if phase + n*requestStep, modulo 2^64, falls in the first sixteenth of
	// the range. Sampling every 16th request would miss keys if a client repeats a sequence, whereas steps of an
	// irrational fraction spread evenly for any period. The phase advances by phaseStep for each new
	// connection and whenever n is reset, so that rare requests are sampled evenly too.
	requestStep = 0x9e3779b97f4a7c15 // 2^64 / golden ratio
	phaseStep   = 0xb504f333f9de6484 // 2^64 / √2
)

// Count counts a request. A nonzero weight means that the request was chosen as a sample that represents
// that many requests. The caller should then find the request's key, if it has one, and call Sample.
func (c *Conn) Count(r Request) (weight int64) {
	if c == nil {
		return 0
	}
	n := uint64(c.counts[r.Kind].Add(1))
	c.counts[cpuNanos].Add(int64(r.CPU))
	if r.Read > 0 {
		c.counts[readBytes].Add(int64(r.Read))
	}
	if r.Written > 0 {
		c.counts[writtenBytes].Add(int64(r.Written))
	}
	switch {
	case r.Unpaged > largeList:
		c.counts[largeLists].Add(1)
		c.counts[largeListKeys].Add(r.Unpaged)
		return 1
	case r.CPU > largeCPU || r.Written+r.Read > largeBytes:
		return 1
	case c.phase.Load()+n*requestStep < 1<<64/sampleEvery:
		return sampleEvery
	}
	return 0
}

// Sample counts a request for its key and the key's group. It does not retain the key.
func (c *Conn) Sample(r Request, key []byte, weight int64) {
	n := counts{
		samples:      1,
		writtenBytes: weight * int64(r.Written),
		readBytes:    weight * int64(r.Read),
		cpuNanos:     weight * int64(r.CPU),
	}
	n[r.Kind] = weight
	if r.Unpaged > largeList {
		n[largeLists], n[largeListKeys] = 1, r.Unpaged
	}
	c.meter.Guard.Run("traffic", func() { c.meter.sample(key, &n) })
}

// Sent counts bytes that are not part of the response to a Request, such as events and snapshots.
func (c *Conn) Sent(bytes int) {
	if c != nil {
		c.counts[readBytes].Add(int64(bytes))
		c.counts[cpuNanos].Add(int64(bytes)) // as in Cost
	}
}

// CountWatch counts a request for a new watcher.
func (c *Conn) CountWatch(singleKey bool) {
	if c == nil {
		return
	}
	c.Count(Request{Kind: Watch, CPU: Overhead})
	c.watches.Add(1)
	if singleKey {
		c.keyWatches.Add(1)
	}
}

// Watchers adds delta to the number of watchers.
func (c *Conn) Watchers(delta int) {
	if c != nil {
		c.watchers.Add(int64(delta))
	}
}

// Close records that the connection has ended. Its counts remain until their window is dropped.
func (c *Conn) Close() { c.meter.close(c) }
