package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

const (
	maxVersions = 999
	// historyBytes limits the total size of the values that one request compares. Older versions beyond the
	// limit get no description of what changed.
	historyBytes = 8 << 20
)

type historyRequest struct {
	Key   Key
	Limit int
}

type historyResponse struct {
	Versions []version `json:"versions"` // the newest first
	More     bool      `json:"more"`
	// Compacted reports that older versions of the key were removed by compaction.
	Compacted bool `json:"compacted"`
}

type version struct {
	Revision int64 `json:"revision"`
	// At is the last revision at which the key had this version. Revision itself may be compacted.
	At      int64  `json:"at"`
	Time    int64  `json:"time"`
	Deleted bool   `json:"deleted,omitempty"`
	Name    string `json:"name"`
	// Setting means that the spec or data of a Kubernetes object changed, not only its status.
	Setting bool `json:"setting,omitempty"`
}

// history lists the versions of a key, each with a summary of what changed.
func (c *Console) history(ctx context.Context, x *call, q historyRequest) (any, error) {
	limit := min(max(q.Limit, 1), maxVersions)
	ask := &keelsonv1.HistoryRequest{Key: []byte(q.Key), Limit: int32(limit + 1)}
	found, err := x.operations().History(ctx, ask)
	if status.Code(err) == codes.Unimplemented {
		found, err = x.walkBack(ctx, ask)
	}
	if err != nil {
		return nil, err
	}
	a := historyResponse{Versions: []version{}}
	var newer *mvccpb.KeyValue
	at, read := found.Revision, 0
	for i, f := range found.Versions {
		res, err := x.kv().Range(
			ctx,
			&pb.RangeRequest{Key: ask.Key, Revision: at, KeysOnly: read > historyBytes, Serializable: true},
		)
		if is(err, rpctypes.ErrGRPCCompacted) {
			break
		} else if err != nil {
			return nil, err
		}
		v := version{Revision: f.Revision, At: at, Time: f.UnixMs, Deleted: true, Name: "Deleted"}
		var kv *mvccpb.KeyValue
		if len(res.Kvs) > 0 {
			kv = res.Kvs[0]
			v.Deleted, v.Name = false, "Changed"
			if kv.Version == 1 {
				v.Name = "Created"
			}
			if newer.GetVersion() > 1 && read <= historyBytes {
				reserved := c.decodeBytes(kv) + valueFactor*len(newer.Value)
				if err := x.grow(ctx, reserved); err != nil {
					return nil, err
				}
				a.Versions[i-1].Name, a.Versions[i-1].Setting = c.nameChange(kv, newer)
				x.memory.Add(-reserved)
			}
		}
		a.Versions = append(a.Versions, v)
		newer, at, read = kv, f.Revision-1, read+len(kv.GetValue())
	}
	a.More = len(a.Versions) > limit
	if a.More {
		a.Versions = a.Versions[:limit]
	} else if newer.GetVersion() > 1 {
		a.Compacted = true
		a.Versions[len(a.Versions)-1].Name = "Oldest version kept"
	}
	return a, nil
}

// walkBack emulates the History method for etcd, which lacks it. It cannot find versions from before
// a deletion.
func (x *call) walkBack(ctx context.Context, q *keelsonv1.HistoryRequest) (*keelsonv1.HistoryResponse, error) {
	a := &keelsonv1.HistoryResponse{}
	for at := int64(0); len(a.Versions) < int(q.Limit); {
		res, err := x.kv().Range(ctx, &pb.RangeRequest{Key: q.Key, Revision: at, KeysOnly: true, Serializable: true})
		if err != nil && !is(err, rpctypes.ErrGRPCCompacted) {
			return nil, err
		}
		if len(res.GetKvs()) == 0 {
			break
		}
		a.Revision = cmp.Or(a.Revision, res.Header.GetRevision())
		a.Versions = append(a.Versions, &keelsonv1.KeyVersion{Revision: res.Kvs[0].ModRevision})
		at = res.Kvs[0].ModRevision - 1
	}
	return a, nil
}

// nameChange summarizes the difference between two versions, for example "replicas 3 → 5".
func (c *Console) nameChange(older, newer *mvccpb.KeyValue) (name string, setting bool) {
	if bytes.Equal(older.Value, newer.Value) {
		return "Rewritten with the same value", false
	}
	o := valueOptions{maxValues: c.maxValues()}
	a, b := decode(older, o), decode(newer, o)
	switch {
	case a.SecretHidden || b.SecretHidden:
		return "Changed", true
	case a.document != nil && b.document != nil:
		var d difference
		d.compare("", "value", parse(a.document), parse(b.document))
		if d.count > 1 {
			d.name += fmt.Sprintf(", %d more", d.count-1)
		}
		return printable(cmp.Or(d.name, "Changed")), d.count > 0 && d.rank == 0 && b.object != nil
	case a.Formats[0] == "text" && b.Formats[0] == "text" && len(older.Value)+len(newer.Value) <= 60:
		return printable(fromTo(string(older.Value), string(newer.Value))), false
	case len(older.Value) == len(newer.Value):
		return "Changed, same size", false
	}
	return fmt.Sprintf(
		"%s → %s bytes",
		humanize.Comma(int64(len(older.Value))),
		humanize.Comma(int64(len(newer.Value))),
	), false
}

// parse decodes valid JSON.
func parse(document []byte) (v any) {
	d := json.NewDecoder(bytes.NewReader(document))
	d.UseNumber()
	_ = d.Decode(&v)
	return v
}

// difference finds the changed field that matters most.
type difference struct {
	name        string
	rank, count int // count is the number of changes with this rank
}

// rankOf ranks the top-level fields of a Kubernetes object. Lower is more important, and fields that
// are not listed have rank 0.
var rankOf = map[string]int{"status": 1, "metadata": 2}

func (d *difference) compare(top, field string, a, b any) {
	objectA, isObjectA := a.(map[string]any)
	objectB, isObjectB := b.(map[string]any)
	listA, isListA := a.([]any)
	listB, isListB := b.([]any)
	switch {
	case isObjectA && isObjectB:
		both := maps.Clone(objectA)
		maps.Copy(both, objectB)
		for _, name := range slices.Sorted(maps.Keys(both)) {
			d.compare(cmp.Or(top, name), shorten(name, 40), objectA[name], objectB[name])
		}
	case isListA && isListB && len(listA) == len(listB):
		for i := range listA {
			d.compare(top, field, listA[i], listB[i])
		}
	case isListA && isListB:
		d.note(top, fmt.Sprintf("%s %d → %d items", field, len(listA), len(listB)))
	case a == nil && b != nil:
		d.note(top, field+" added")
	case a != nil && b == nil:
		d.note(top, field+" removed")
	case isObjectA || isObjectB || isListA || isListB:
		d.note(top, field+" changed")
	case a != b:
		d.note(top, field+" "+fromTo(fmt.Sprint(a), fmt.Sprint(b)))
	}
}

func (d *difference) note(top, name string) {
	if rank := rankOf[top]; d.count == 0 || rank < d.rank {
		*d = difference{name, rank, 1}
	} else if rank == d.rank {
		d.count++
	}
}

// fromTo returns "a → b". If the strings are long, it omits their common prefix up to a separator.
func fromTo(a, b string) string {
	const width = 24
	if len(a)+len(b) > 2*width {
		common := 0
		for common < min(len(a), len(b)) && a[common] == b[common] {
			common++
		}
		if cut := strings.LastIndexAny(a[:common], ":/ \n") + 1; cut > 0 {
			a, b = "…"+a[cut:], "…"+b[cut:]
		}
	}
	return shorten(cmp.Or(a, `""`), width) + " → " + shorten(cmp.Or(b, `""`), width)
}
