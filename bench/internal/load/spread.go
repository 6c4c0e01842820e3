package load

import "slices"

// Spread summarizes one measurement over several rounds.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// SpreadOf returns the spread of the values, or the zero Spread if there are none. It does not reorder the
// values.
func SpreadOf(values []float64) Spread {
	if len(values) == 0 {
		return Spread{}
	}
	s := slices.Clone(values)
	slices.Sort(s)
	n := len(s)
	return Spread{Median: (s[(n-1)/2] + s[n/2]) / 2, Min: s[0], Max: s[n-1]}
}

// Ratio compares two systems. It returns the ratio of their medians, along with the smallest and largest ratio
// between corresponding rounds. It ignores rounds that only one system has and rounds whose divisor is zero.
// The ok result is false if no rounds remain.
func Ratio(a, b []float64) (_ Spread, ok bool) {
	var each []float64
	for i := range min(len(a), len(b)) {
		if b[i] != 0 {
			each = append(each, a[i]/b[i])
		}
	}
	below := SpreadOf(b).Median
	if len(each) == 0 || below == 0 {
		return Spread{}, false
	}
	s := SpreadOf(each)
	s.Median = SpreadOf(a).Median / below
	return s, true
}
