package console

import (
	"cmp"
	"context"
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic/report"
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
}

type usageRow struct {
	*keelsonv1.UsageGroup
	Hint string `json:"hint,omitempty"`
}

// spaceUsage returns the data of `etcdctl du`.
func spaceUsage(ctx context.Context, x *call, q usageRequest) (any, error) {
	r := &keelsonv1.UsageRequest{Prefix: []byte(q.Prefix), ByNamespace: q.By == "namespace"}
	if q.By == "key" {
		r.LargestKeys = listedRows
	}
	res, err := x.operations().Usage(ctx, r)
	if err != nil {
		return nil, err
	}
	a := usageResponse{res, []usageRow{}}
	for _, g := range res.Groups {
		a.Groups = append(a.Groups, usageRow{g, usagereport.Note(res, g)})
	}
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
