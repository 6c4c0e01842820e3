package console

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/usage"
)

const (
	// A response ends when it reaches any of these limits. The time limit matters for etcd, which visits
	// every key in a range to count it.
	treeRows  = 200
	treeBytes = 1 << 20
	treeTime  = time.Second
	// seekKeys is the number of keys that one read returns.
	seekKeys = 16

	// maxGroupBytes is the length of the longest prefix that forms a group. Keys under a longer prefix
	// are listed individually, because a range request contains the prefix twice and could exceed the
	// request size limit.
	maxGroupBytes = 16 << 10

	kubernetesPrefix = "/registry/"
)

// countKeys returns how many keys the user may read, and how many of them belong to Kubernetes.
func countKeys(ctx context.Context, x *call, _ none) (any, error) {
	parts, err := x.readableParts(ctx, prefixSpan(""))
	if err != nil {
		return nil, err
	}
	all, err := x.count(ctx, parts, prefixSpan(""))
	if err != nil {
		return nil, err
	}
	kubernetes, err := x.count(ctx, parts, prefixSpan(kubernetesPrefix))
	return map[string]any{"keys": all, "kubernetes": kubernetes, "restricted": parts[0] != prefixSpan("")}, err
}

type treeRequest struct {
	Prefix Key
	From   Key  // the Next field of the previous response
	Kinds  bool // group by Kubernetes resource kind
	// Namespace, together with Kinds, narrows each kind to one namespace. Keys and More in the response still count
	// all namespaces.
	Namespace Key
}

type treeResponse struct {
	Rows []treeRow `json:"rows"`
	// Keys is the number of keys with the prefix. More is how many remain to be listed, starting at Next.
	Keys int64 `json:"keys"`
	More int64 `json:"more"`
	Next Key   `json:"next"`
}

// treeRow is a key, or a group of keys with a common prefix.
type treeRow struct {
	Path  Key   `json:"path"`
	Kind  Key   `json:"kind,omitempty"`
	Group bool  `json:"group,omitempty"`
	Keys  int64 `json:"keys,omitempty"`
}

// rowOf returns the row that a key belongs to.
func (q *treeRequest) rowOf(key []byte) treeRow {
	if q.Kinds && q.Prefix == kubernetesPrefix {
		kinds := usage.NewGrouping(&keelsonv1.UsageRequest{})
		if start := kinds.Start(key); len(start) > len(q.Prefix) && len(start) <= maxGroupBytes {
			return treeRow{Path: Key(start), Kind: Key(kinds.Name(key)), Group: true}
		}
		return treeRow{Path: Key(key)}
	}
	from := max(len(q.Prefix), 1) // "/a/b" has the parts "/a/" and "b"
	if i := strings.IndexByte(string(key[from:]), '/'); i >= 0 && from+i < maxGroupBytes {
		return treeRow{Path: Key(key[:from+i+1]), Group: true}
	}
	return treeRow{Path: Key(key)}
}

// tree returns one level of the key tree under a prefix. For each group it reads the first keys, counts
// the group and then skips past it, so its running time does not depend on the number of keys.
func tree(ctx context.Context, x *call, q treeRequest) (any, error) { return x.treeLevel(ctx, q) }

func (x *call) treeLevel(ctx context.Context, q treeRequest) (*treeResponse, error) {
	whole := prefixSpan(q.Prefix)
	parts, err := x.readableParts(ctx, whole)
	if err != nil {
		return nil, err
	}
	a := &treeResponse{Rows: []treeRow{}}
	if a.Keys, err = x.count(ctx, parts, whole); err != nil {
		return nil, err
	}
	keys := seeker{x: x, parts: parts}
	for next, bytes, start := string(q.From), 0, x.now(); ; {
		key, err := keys.seek(ctx, next)
		if key == nil || err != nil {
			return a, err
		}
		if len(a.Rows) == treeRows || bytes > treeBytes || len(a.Rows) > 0 && x.now().Sub(start) > treeTime {
			a.Next = Key(next)
			a.More, err = x.count(ctx, parts, span{from: next})
			return a, err
		}
		row := q.rowOf(key)
		next = string(key) + "\x00"
		if row.Group {
			next = prefixSpan(row.Path).to
			if q.Namespace != "" {
				row.Path += q.Namespace + "/"
			}
			if row.Keys, err = x.count(ctx, parts, prefixSpan(row.Path)); err != nil {
				return nil, err
			}
		}
		if q.Namespace != "" && row.Keys == 0 {
			continue
		}
		a.Rows, bytes = append(a.Rows, row), bytes+len(row.Path)
	}
}

// seeker finds keys in ascending order.
type seeker struct {
	x     *call
	parts []span   // the spans that have not been read to the end
	keys  [][]byte // read ahead
}

// seek returns the first key that is greater than or equal to the given key, or nil if there is none.
func (s *seeker) seek(ctx context.Context, from string) ([]byte, error) {
	for {
		for ; len(s.keys) > 0; s.keys = s.keys[1:] {
			if string(s.keys[0]) >= from {
				return s.keys[0], nil
			}
		}
		if len(s.parts) == 0 {
			return nil, nil
		}
		if rest := s.parts[0].intersect(span{from: from}); !rest.isEmpty() {
			a, err := s.x.kv().Range(
				ctx,
				&pb.RangeRequest{Key: []byte(rest.from), RangeEnd: rest.end(), Limit: seekKeys, KeysOnly: true, Serializable: true},
			)
			if err != nil {
				return nil, err
			}
			for _, kv := range a.Kvs {
				s.keys = append(s.keys, kv.Key)
			}
			if a.More {
				continue
			}
		}
		s.parts = s.parts[1:]
	}
}
