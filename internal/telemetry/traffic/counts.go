package traffic

import (
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

// Kind is a kind of request.
type Kind uint8

// The kinds of requests. A List is a range with more than one key.
const (
	Put Kind = iota
	Txn
	Delete
	Get
	List
	Lease
	Watch
	Other
	kinds
)

func (k Kind) String() string {
	return [kinds]string{"put", "txn", "delete", "get", "list", "lease", "watch", "other"}[k]
}

// Overhead is the CPU time needed to receive any request and respond to it.
const Overhead = 5 * time.Microsecond

// Cost estimates the CPU time of a request from its kind and the combined size of request and response.
// It assumes 16 µs for a put, as measured with 1000 clients (bench/NOTES.md), and 1 GB/s for lists.
func Cost(k Kind, bytes int) time.Duration {
	if k == Put || k == Txn || k == Delete {
		return Overhead + 11*time.Microsecond + time.Duration(bytes)
	}
	return Overhead + time.Duration(bytes)
}

// Request describes the cost of one request.
type Request struct {
	Kind    Kind
	Written int // size of the request, if it is a write
	Read    int // bytes of the response
	CPU     time.Duration
	// Unpaged is the number of keys in the response to a list without a limit.
	Unpaged int64
}

// largeList is the number of keys above which a list should be read in pages.
const largeList = 10_000

// counts holds the totals for a client, a group or a key. It is indexed by Kind and by the constants below.
type counts [measures]int64

const (
	writtenBytes = int(kinds) + iota
	readBytes
	cpuNanos
	slowRequests
	largeLists
	largeListKeys
	samples // number of samples behind the other totals; 0 for a client
	measures
)

func (c *counts) add(o *counts) {
	for i, n := range o {
		c[i] += n
	}
}

func (c *counts) message(name string) *keelsonv1.Work {
	w := &keelsonv1.Work{
		Name: name, Puts: c[Put], Txns: c[Txn], Deletes: c[Delete], Gets: c[Get], Lists: c[List],
		Leases: c[Lease], Watches: c[Watch], Others: c[Other],
		WrittenBytes: c[writtenBytes], ReadBytes: c[readBytes], CpuUs: c[cpuNanos] / 1000,
		Slow: c[slowRequests], LargeLists: c[largeLists], LargeListKeys: c[largeListKeys],
	}
	for _, n := range c[:kinds] {
		w.Requests += n
	}
	return w
}

// rows maps names to their counts.
type rows map[string]*row

type row struct {
	counts
	// These fields are only set for client rows. The watcher counts are set by Top.
	userAgent             string
	watchers, keyWatchers int64
}

// get returns the row with the given name, adding it if it is missing.
func (r rows) get(name string) *row {
	if r[name] == nil {
		r[name] = &row{}
	}
	return r[name]
}
