package timeseries

import (
	"fmt"
	"math"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

var start = time.Unix(1_800_000_000, 0)

func TestQuantilesAreWithinAQuarter(t *testing.T) {
	var l Latency
	for d := 8 * time.Microsecond; d < time.Minute; d += d / 7 {
		before := l.Counts()
		for range 98 {
			l.Observe(d / 2)
		}
		l.Observe(d)
		l.Observe(d)
		after := l.Counts()
		for q, want := range map[float64]float64{.5: d.Seconds() / 2, .99: d.Seconds()} {
			if got := after.quantile(&before, q); !(math.Abs(got-want) <= want/4) {
				t.Fatalf("quantile %v: %v, want %v", q, got, want)
			}
		}
	}
	l.Observe(-time.Second)
	l.Observe(1000 * time.Hour)
	if c := l.Counts(); !math.IsNaN(c.quantile(&c, .5)) {
		t.Error("the median latency of an interval without requests is a number, want NaN")
	}
}

func TestWindowsAreBounded(t *testing.T) {
	r := NewRecorder(&Sample{Time: start})
	for i := 1; i <= 18_000; i++ {
		r.Add(&Sample{Time: start.Add(time.Duration(i) * Step), Puts: float64(50 * i), Leader: base.MemberID(i)})
	}
	for step, length := range map[int64]int{0: 720, 60_000: 1440, 900_000: 100} {
		a := r.Query(&keelsonv1.SeriesRequest{Names: []string{"puts", "unknown"}, StepMs: step})
		if len(a.Series) != 1 || len(a.Series[0].Values) != length || a.Series[0].Values[7] != 10 ||
			len(a.Events) != maxEvents {
			t.Errorf("step %d: got %.300v, want one series of %d values with 10 at index 7, and %d events",
				step, a, length, maxEvents)
		}
	}
}

func TestIrregularSamples(t *testing.T) {
	for name, c := range map[string]struct {
		ms   []int
		want string
	}{
		"early and late":    {[]int{5001, 9999, 15001, 19999}, "[0 1 2 3]"},
		"a pause":           {[]int{5000, 10000, 25000}, "[0 1 NaN NaN 2]"},
		"clock set back":    {[]int{5000, 10000, 15000, 20000, 10000}, "[0 4]"},
		"clock set forward": {[]int{5000, 1e9}, "[1]"},
	} {
		r := NewRecorder(&Sample{Time: start})
		for i, ms := range c.ms {
			r.Add(&Sample{Time: start.Add(time.Duration(ms) * time.Millisecond), Keys: float64(i)})
		}
		if got := fmt.Sprint(r.Query(&keelsonv1.SeriesRequest{Names: []string{"keys"}}).Series[0].Values); got != c.want {
			t.Errorf("%s: values = %s, want %s", name, got, c.want)
		}
	}
}

func TestEvents(t *testing.T) {
	r := NewRecorder(&Sample{Time: start})
	for _, s := range []*Sample{
		{Leader: 2, Members: []base.MemberID{1, 2, 3}},
		{Leader: 0, Members: []base.MemberID{1, 2, 3}, Disconnected: []base.MemberID{2, 3}, Alarms: []string{"NOSPACE"}},
		{Leader: 1, Members: []base.MemberID{1, 2}},
	} {
		r.Add(s)
	}
	got := ""
	for _, e := range r.Query(&keelsonv1.SeriesRequest{}).Events {
		got += fmt.Sprintf("%v %d%s, ", e.Kind, e.MemberId, e.Alarm)
	}
	if want := "STARTED 0, LEADER 2, DISCONNECTED 2, DISCONNECTED 3, LEADER 0, ALARM_RAISED 0NOSPACE, CONNECTED 2, LEADER 1, ALARM_DISARMED 0NOSPACE, "; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}
