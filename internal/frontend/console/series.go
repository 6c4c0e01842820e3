package console

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

// plots holds the time series of the whole cluster. Value i of each series was measured at
// From + i*Step, in Unix milliseconds.
type plots struct {
	From   int64             `json:"from"`
	Step   int64             `json:"step"`
	Length int64             `json:"length"`
	Series map[string]values `json:"series"`
	Sync   map[string]values `json:"sync"` // the sync_p99 series, keyed by member ID
}

// values holds the samples of a time series. A missing sample is NaN, which is encoded as null in JSON.
type values []float32

// MarshalJSON implements json.Marshaler.
func (vs values) MarshalJSON() ([]byte, error) {
	b := []byte{'['}
	for i, v := range vs {
		if i > 0 {
			b = append(b, ',')
		}
		if isNaN(v) {
			b = append(b, "null"...)
		} else {
			b = strconv.AppendFloat(b, float64(v), 'g', -1, 32)
		}
	}
	return append(b, ']'), nil
}

func isNaN(v float32) bool { return math.IsNaN(float64(v)) }

const week = 7 * 24 * time.Hour

// timeRanges holds the ranges that the pages offer, by their name in a page's address.
var timeRanges = map[string]struct{ step, length time.Duration }{
	"15m": {5 * time.Second, 15 * time.Minute},
	"":    {5 * time.Second, time.Hour},
	"6h":  {time.Minute, 6 * time.Hour},
	"24h": {time.Minute, 24 * time.Hour},
	"7d":  {15 * time.Minute, week},
}

// seriesRequest selects a time range, and either one member by its ID or the whole cluster.
type seriesRequest struct{ Range, Member string }

// series returns the plots of a time range. An unknown range selects the last hour.
func (c *Console) series(ctx context.Context, x *call, q seriesRequest) (any, error) {
	r := cmp.Or(timeRanges[q.Range], timeRanges[""])
	request := &keelsonv1.SeriesRequest{StepMs: r.step.Milliseconds()}
	all, err := askOperations[*keelsonv1.SeriesResponse](ctx, x, "Series", request)
	if err != nil {
		return nil, err
	}
	if q.Member != "" {
		all = slices.DeleteFunc(all, func(a memberResult[*keelsonv1.SeriesResponse]) bool { return a.ID != q.Member })
	}
	return combine(all, r.step.Milliseconds(), r.length.Milliseconds()), nil
}

// combine merges the members' series. The result ends at the last step that all members have, so that sums do not dip
// at the end. A member that is more than two steps behind has just restarted, and is not waited for.
func combine(all []memberResult[*keelsonv1.SeriesResponse], step, length int64) *plots {
	p := &plots{Step: step, Series: map[string]values{}, Sync: map[string]values{}}
	from := int64(math.MaxInt64)
	var ends []int64
	for _, a := range all {
		for _, s := range a.Response.GetSeries() {
			from = min(from, a.Response.FromUnixMs)
			ends = append(ends, a.Response.FromUnixMs+int64(len(s.Values))*step)
		}
	}
	if len(ends) == 0 {
		return p
	}
	newest := slices.Max(ends)
	end := slices.Min(slices.DeleteFunc(ends, func(end int64) bool { return newest-end > 2*step }))
	p.From = max(from, end-length)
	p.Length = (end - p.From) / step
	for _, a := range all {
		for _, s := range a.Response.GetSeries() {
			p.Series[s.Name] = p.add(p.Series[s.Name], s, a.Response.FromUnixMs)
			if s.Name == "sync_p99" {
				p.Sync[a.ID] = p.add(nil, s, a.Response.FromUnixMs)
			}
		}
	}
	return p
}

// add merges one member's series s, whose start time is the from argument, into the slice named to. It takes
// the maximum for latencies and for replicated quantities such as the key count, and the sum for everything else.
func (p *plots) add(to values, s *keelsonv1.TimeSeries, from int64) values {
	if to == nil {
		to = slices.Repeat(values{float32(math.NaN())}, int(p.Length))
	}
	highest := strings.HasSuffix(s.Name, "_p50") || strings.HasSuffix(s.Name, "_p99") ||
		slices.Contains([]string{"disk_bytes", "in_use_bytes", "keys", "round_trip"}, s.Name)
	for i, v := range s.Values {
		switch at := (from-p.From)/p.Step + int64(i); {
		case at < 0 || at >= p.Length || isNaN(v):
		case isNaN(to[at]):
			to[at] = v
		case highest:
			to[at] = max(to[at], v)
		default:
			to[at] += v
		}
	}
	return to
}
