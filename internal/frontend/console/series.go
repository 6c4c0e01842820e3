package console

import (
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

// series returns the plots of the last hour or day.
func (c *Console) series(ctx context.Context, x *call, q struct{ Day bool }) (any, error) {
	step, length := 5*time.Second, time.Hour
	if q.Day {
		step, length = time.Minute, 24*time.Hour
	}
	all, err := askOperations[*keelsonv1.SeriesResponse](
		ctx,
		x,
		"Series",
		&keelsonv1.SeriesRequest{StepMs: step.Milliseconds()},
	)
	if err != nil {
		return nil, err
	}
	for i, a := range all {
		c.known.update(a.ID, func(k *knownMember) {
			if a.Error == nil {
				k.series[step.Milliseconds()] = a.Response
			}
			all[i].Response = k.series[step.Milliseconds()]
		})
	}
	return combine(all, step.Milliseconds(), length.Milliseconds()), nil
}

// combine merges the members' series. The result ends at the last step that all responding members
// have, so that sums do not dip at the end.
func combine(all []memberResult[*keelsonv1.SeriesResponse], step, length int64) *plots {
	p := &plots{Step: step, Series: map[string]values{}, Sync: map[string]values{}}
	from, end := int64(math.MaxInt64), int64(math.MaxInt64)
	for _, a := range all {
		for _, s := range a.Response.GetSeries() {
			from = min(from, a.Response.FromUnixMs)
			if a.Error == nil {
				end = min(end, a.Response.FromUnixMs+int64(len(s.Values))*step)
			}
		}
	}
	if end == math.MaxInt64 {
		return p
	}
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
		slices.Contains([]string{"disk_bytes", "in_use_bytes", "keys"}, s.Name)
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
