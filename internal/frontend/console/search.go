package console

import (
	"bytes"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

const (
	// A response ends when it reaches any of these limits, and says where to continue.
	searchRows  = 200
	searchBytes = 1 << 20
	searchTime  = 2 * time.Second

	// On etcd, the first page of a search has firstPageKeys keys. Later pages grow toward pageBytes of keys, because
	// etcd counts the rest of the range for every page, which makes small pages slow.
	firstPageKeys = 16
	maxPageKeys   = 10_000
	pageBytes     = 1 << 20
)

type searchRequest struct {
	Text    Key
	Prefix  Key  // only keys with this prefix are examined
	From    Key  // the Next field of the previous response
	Deleted bool // find only deleted keys
}

type searchResponse struct {
	Rows []searchRow `json:"rows"`
	// Next is where to continue, or empty if all keys were examined.
	Next Key `json:"next"`
	// Starting is the number of existing keys that start with the text. It is exact even if the search stopped early.
	Starting int64 `json:"starting"`
	// LiveOnly reports that the member runs etcd, which cannot list deleted keys.
	LiveOnly bool `json:"live_only,omitempty"`
}

type searchRow struct {
	Path    Key  `json:"path"`
	Deleted bool `json:"deleted,omitempty"`
}

// search finds the keys that contain a text, among those that the user may read.
func search(ctx context.Context, x *call, q searchRequest) (any, error) {
	start := x.now()
	parts, err := x.readableParts(ctx, prefixSpan(q.Prefix))
	if err != nil {
		return nil, err
	}
	a := &searchResponse{Rows: []searchRow{}}
	if q.Text != "" && len(q.Text) <= maxGroupBytes && q.From == "" && !q.Deleted {
		if a.Starting, err = x.count(ctx, parts, prefixSpan(q.Text)); err != nil {
			return nil, err
		}
	}
	s := searcher{x: x, pageKeys: firstPageKeys}
	size, steps := 0, 0
	for _, part := range parts {
		for rest := part.intersect(span{from: string(q.From)}); !rest.isEmpty(); {
			if len(a.Rows) == searchRows || size > searchBytes || steps > 0 && x.now().Sub(start) > searchTime {
				a.Next = Key(rest.from)
				return a, nil
			}
			found, err := s.step(ctx, &keelsonv1.SearchKeysRequest{
				Key: []byte(rest.from), RangeEnd: rest.end(),
				Contains: []byte(q.Text), DeletedOnly: q.Deleted, Limit: int32(searchRows - len(a.Rows)),
			})
			if err != nil {
				return nil, err
			}
			steps++
			a.LiveOnly = s.etcd
			for _, k := range found.Keys {
				a.Rows = append(a.Rows, searchRow{Key(k.Key), k.DeletedRevision != 0})
				size += len(k.Key)
			}
			if len(found.Next) == 0 {
				break
			}
			rest.from = string(found.Next)
		}
	}
	return a, nil
}

// searcher runs the steps of one search.
type searcher struct {
	x        *call
	etcd     bool // the member does not have SearchKeys
	pageKeys int  // the size of the next page on etcd
}

func (s *searcher) step(ctx context.Context, q *keelsonv1.SearchKeysRequest) (*keelsonv1.SearchKeysResponse, error) {
	if !s.etcd {
		found, err := s.x.operations().SearchKeys(ctx, q)
		if status.Code(err) != codes.Unimplemented {
			return found, err
		}
		s.etcd = true
	}
	return s.searchPage(ctx, q)
}

// searchPage emulates SearchKeys for etcd with one page of a keys-only range. It finds no deleted keys.
func (s *searcher) searchPage(
	ctx context.Context,
	q *keelsonv1.SearchKeysRequest,
) (*keelsonv1.SearchKeysResponse, error) {
	found := &keelsonv1.SearchKeysResponse{}
	if q.DeletedOnly {
		return found, nil
	}
	page, err := s.x.kv().Range(ctx, &pb.RangeRequest{
		Key: q.Key, RangeEnd: q.RangeEnd, Limit: int64(s.pageKeys), KeysOnly: true, Serializable: true,
	})
	if err != nil {
		return nil, err
	}
	longest := 1
	for _, kv := range page.Kvs {
		if len(found.Keys) == int(q.Limit) {
			found.Next = kv.Key
			return found, nil
		}
		if bytes.Contains(kv.Key, q.Contains) {
			found.Keys = append(found.Keys, &keelsonv1.FoundKey{Key: kv.Key})
		}
		longest = max(longest, len(kv.Key))
	}
	if page.More && len(page.Kvs) > 0 {
		found.Next = []byte(string(page.Kvs[len(page.Kvs)-1].Key) + "\x00")
	}
	s.pageKeys = max(min(8*s.pageKeys, pageBytes/longest, maxPageKeys), 1)
	return found, nil
}
