package failover

import (
	"errors"
	"testing"
	"time"

	"keelson/bench/internal/load"
)

// TestSee checks that the field "next" counts only writes that began after the event, whereas "gap"
// counts every successful write.
func TestSee(t *testing.T) {
	begin := time.Now()
	at := func(ms int) time.Time { return begin.Add(time.Duration(ms) * time.Millisecond) }
	lost := errors.New("lost")
	v := see([]load.Sample{
		{Begin: at(-5), End: at(10)}, // began before the event
		{Begin: at(5), End: at(20), Err: lost},
		{Begin: at(30), End: at(110)},
		{Begin: at(20), End: at(120)},
	}, begin)
	if v.next != 110*time.Millisecond || v.gap != 100*time.Millisecond || v.failed != 1 {
		t.Errorf("outage = %+v, want next 110ms, gap 100ms and 1 failure", v)
	}
	if _, ok := next([]load.Sample{{Begin: at(5), End: at(20), Err: lost}}, begin); ok {
		t.Error("a failed write counts as one")
	}
}

func TestMedianBounds(t *testing.T) {
	var d []time.Duration
	for i := range 20 {
		d = append(d, time.Duration(i+1))
	}
	if low, high := medianBounds(d); low != 6 || high != 15 {
		t.Errorf("of 20 values from the %dth to the %dth", low, high)
	}
	if low, high := medianBounds(d[:1]); low != 1 || high != 1 {
		t.Errorf("medianBounds of one value = %d, %d; want 1, 1", low, high)
	}
	if low, high := medianBounds(nil); low != 0 || high != 0 {
		t.Errorf("medianBounds(nil) = %d, %d; want 0, 0", low, high)
	}
}
