package clock

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestAlignedTicks(t *testing.T) {
	for _, c := range []struct {
		name            string
		heartbeat, each time.Duration
		want            []time.Duration // since Align, for a ticker that starts after 30 ms
	}{
		{"multiple of the step", 100 * ms, 500 * ms, []time.Duration{600 * ms, 1100 * ms, 1600 * ms}},
		{"between two steps", 100 * ms, 140 * ms, []time.Duration{200 * ms, 400 * ms, 500 * ms, 600 * ms, 800 * ms}},
		{"faster than the grid", 100 * ms, 40 * ms, []time.Duration{70 * ms, 110 * ms, 150 * ms}},
		{"uneven heartbeat", 250 * ms, 250 * ms, []time.Duration{300 * ms, 550 * ms, 800 * ms}},
		{"slow heartbeat", 2000 * ms, 200 * ms, []time.Duration{300 * ms, 500 * ms, 700 * ms}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clk := Align(Real{}, c.heartbeat)
				start := clk.Now()
				<-clk.NewTimer(30 * ms).C()
				ticker := clk.NewTicker(c.each)
				defer ticker.Stop()
				var got []time.Duration
				for range c.want {
					got = append(got, (<-ticker.C()).Sub(start))
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("ticks at %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestAlignedTickerDropsTicksAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clk := Align(Real{}, 100*ms)
		start := clk.Now()
		ticker := clk.NewTicker(100 * ms)
		<-clk.NewTimer(950 * ms).C()
		<-ticker.C()
		if got := (<-ticker.C()).Sub(start); got != time.Second {
			t.Errorf("a slow reader got its second tick at %v, want 1s", got)
		}
		<-clk.NewTimer(150 * ms).C()
		ticker.Stop()
		ticker.Stop()
		select {
		case at := <-ticker.C():
			t.Errorf("got the tick of %v after Stop, want none", at.Sub(start))
		case <-clk.NewTimer(time.Second).C():
		}
	})
}
