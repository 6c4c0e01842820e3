package console

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
	"keelson/internal/telemetry/traffic/report"
	"keelson/internal/telemetry/usage"
	usagereport "keelson/internal/telemetry/usage/report"
)

// listedRows limits how many keys, clients and slow requests are sent to a page.
const listedRows = 100

type usageRequest struct {
	Prefix Key
	By     string // "", namespace or key
}

type usageResponse struct {
	*keelsonv1.UsageResponse
	Groups []usageRow `json:"groups"`
	// CountsOnly reports that the groups have no sizes, because the member runs etcd.
	CountsOnly bool `json:"counts_only,omitempty"`
}

type usageRow struct {
	*keelsonv1.UsageGroup
	Hint string `json:"hint,omitempty"`
	// Target is where the Keys page shows the row's keys.
	Target keysAddress `json:"target"`
}

// keysAddress holds parameters of the Keys page. At most one is set, and the zero value selects all keys.
type keysAddress struct {
	Key       Key `json:"key,omitempty"`
	Prefix    Key `json:"prefix,omitempty"`
	Namespace Key `json:"namespace,omitempty"`
}

// spaceUsage returns the data of `etcdctl du`.
func spaceUsage(ctx context.Context, x *call, q usageRequest) (any, error) {
	r := &keelsonv1.UsageRequest{Prefix: []byte(q.Prefix), ByNamespace: q.By == "namespace"}
	if q.By == "key" {
		r.LargestKeys = listedRows
	}
	res, err := x.operations().Usage(ctx, r)
	if status.Code(err) == codes.Unimplemented {
		return x.countGroups(ctx, q.Prefix)
	}
	if err != nil {
		return nil, err
	}
	a := usageResponse{UsageResponse: res, Groups: []usageRow{}}
	for _, g := range res.Groups {
		target := q.targetOf(g)
		if g.Kind && g.Keys == 1 {
			// A key such as /registry/health is reported as a kind, although it has no objects below it.
			below := prefixSpan(target.Prefix)
			n, err := x.count(ctx, []span{below}, below)
			if err == nil && n == 0 {
				target = keysAddress{Key: Key(strings.TrimSuffix(string(target.Prefix), "/"))}
			}
		}
		a.Groups = append(a.Groups, usageRow{g, usagereport.Note(res, g), target})
	}
	return a, nil
}

// targetOf returns where the keys of a group are. A group that no address describes, such as "(others)", leads to
// all the keys that were counted.
func (q usageRequest) targetOf(g *keelsonv1.UsageGroup) keysAddress {
	// Names are formatted by safetext.Key. If a name was truncated, only a prefix of its keys is known.
	name, truncated := strings.CutSuffix(g.Name, "...")
	if unquoted, err := strconv.Unquote(name); err == nil && name[0] == '"' {
		name = unquoted
	}
	switch {
	case g.Name == usage.Others && q.By != "key", q.By == "namespace" && (g.Name == usage.NoNamespace || truncated):
		return keysAddress{Prefix: q.Prefix}
	case q.By == "namespace":
		return keysAddress{Namespace: Key(name)}
	case g.Kind && truncated:
		return keysAddress{Prefix: Key(kubernetesPrefix + name)}
	case g.Kind:
		return keysAddress{Prefix: Key(kubernetesPrefix + usage.KindPath(name) + "/")}
	case truncated, q.By != "key" && strings.HasSuffix(name, "/"):
		return keysAddress{Prefix: Key(name)}
	}
	return keysAddress{Key: Key(name)}
}

// countGroups is spaceUsage for etcd, which reports only the size of its whole database. It counts the keys of each
// group instead. Groups beyond the limits of one tree level are combined into "(others)".
func (x *call) countGroups(ctx context.Context, prefix Key) (any, error) {
	level, err := x.treeLevel(ctx, treeRequest{Prefix: prefix, Kinds: true})
	if err != nil {
		return nil, err
	}
	rows, uncounted := level.Rows, level.More
	at := slices.IndexFunc(rows, func(r treeRow) bool { return r.Path == kubernetesPrefix })
	if at >= 0 && prefix != kubernetesPrefix {
		kinds, err := x.treeLevel(ctx, treeRequest{Prefix: kubernetesPrefix, Kinds: true})
		if err != nil {
			return nil, err
		}
		rows, uncounted = slices.Replace(rows, at, at+1, kinds.Rows...), uncounted+kinds.More
	}
	res := &keelsonv1.UsageResponse{Total: &keelsonv1.UsageGroup{Keys: level.Keys}, UnixMs: x.now().UnixMilli()}
	a := usageResponse{UsageResponse: res, Groups: []usageRow{}, CountsOnly: true}
	for _, r := range rows {
		g := &keelsonv1.UsageGroup{Name: safetext.Key([]byte(cmp.Or(r.Kind, r.Path))), Kind: r.Kind != "", Keys: r.Keys}
		target := keysAddress{Prefix: r.Path}
		if !r.Group {
			g.Keys, target = 1, keysAddress{Key: r.Path}
		}
		a.Groups = append(a.Groups, usageRow{UsageGroup: g, Target: target})
	}
	slices.SortStableFunc(a.Groups, func(a, b usageRow) int { return cmp.Compare(b.Keys, a.Keys) })
	if uncounted > 0 {
		others := &keelsonv1.UsageGroup{Name: usage.Others, Keys: uncounted}
		a.Groups = append(a.Groups, usageRow{UsageGroup: others, Target: keysAddress{Prefix: prefix}})
	}
	// etcd shows its status only to root. Other users get the counts without the sizes.
	s, err := pb.NewMaintenanceClient(x.Cluster).Status(ctx, &pb.StatusRequest{})
	if err != nil && !isDenied(err) {
		return nil, err
	}
	res.DbSize, res.DbSizeInUse, res.DbSizeQuota = s.GetDbSize(), s.GetDbSizeInUse(), max(s.GetDbSizeQuota(), 0)
	return a, nil
}

type loadResponse struct {
	Members []string        `json:"members"` // the members that responded
	Seconds float64         `json:"seconds"`
	Total   *keelsonv1.Work `json:"total"`
	Clients []workRow       `json:"clients"`
	Groups  []workRow       `json:"groups"`
	Keys    []workRow       `json:"keys"`
	Slow    []slowRow       `json:"slow"`
	Notes   []string        `json:"notes"` // notes about the cluster as a whole
}

type workRow struct {
	*keelsonv1.Work
	Hint string `json:"hint,omitempty"`
}

type slowRow struct {
	*keelsonv1.SlowCall
	SpentOn string `json:"spent_on"`
}

// load returns the data of `etcdctl top` and `etcdctl slow`, combined for all members.
func load(ctx context.Context, x *call, _ none) (any, error) {
	tops, err := askOperations[*keelsonv1.TopResponse](ctx, x, "Top", &keelsonv1.TopRequest{Limit: listedRows})
	if err != nil {
		return nil, err
	}
	slows, err := askOperations[*keelsonv1.SlowResponse](ctx, x, "Slow", &keelsonv1.SlowRequest{Limit: listedRows})
	if err != nil {
		return nil, err
	}
	a := loadResponse{Slow: []slowRow{}}
	var responses []*keelsonv1.TopResponse
	for _, m := range tops {
		if m.Error == nil {
			a.Members, responses = append(a.Members, m.Name), append(responses, m.Response)
		}
	}
	sum := report.Sum(responses)
	a.Seconds, a.Total, a.Notes = sum.Seconds, sum.Total, report.Notes(sum)
	a.Clients = workRows(sum, sum.Clients, report.ClientNote)
	a.Groups = workRows(sum, sum.Groups, report.GroupNote)
	a.Keys = workRows(sum, sum.Keys, report.KeyNote)
	for _, m := range slows {
		for _, s := range m.Response.GetRequests() {
			a.Slow = append(a.Slow, slowRow{s, report.Call{SlowCall: s}.SpentOn()})
		}
	}
	slices.SortFunc(a.Slow, func(a, b slowRow) int { return cmp.Compare(b.UnixMs, a.UnixMs) })
	return a, nil
}

func workRows(
	sum *keelsonv1.TopResponse,
	all []*keelsonv1.Work,
	hint func(*keelsonv1.TopResponse, *keelsonv1.Work) string,
) []workRow {
	rows := make([]workRow, min(len(all), listedRows))
	for i := range rows {
		rows[i] = workRow{all[i], hint(sum, all[i])}
	}
	return rows
}
