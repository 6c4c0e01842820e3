package rafthttp

import (
	"testing"
	"time"
)

func TestSilence(t *testing.T) {
	var c contact
	now := time.Unix(1000, 0)
	tick := func(after time.Duration) {
		now = now.Add(after)
		c.count(now, time.Second)
	}
	check := func(when string, want Contact) {
		t.Helper()
		if got := c.describe(); got != want {
			t.Errorf("contact %s = %+v, want %+v", when, got, want)
		}
	}
	for range 4 {
		tick(time.Second)
	}
	check("before any arrival", Contact{Silence: 3 * time.Second})
	c.noteArrival()
	check("right after an arrival", Contact{Heard: true})
	tick(time.Second)
	tick(time.Second)
	check("one interval later", Contact{Heard: true, Silence: time.Second})
	tick(time.Hour)
	check("after this process was paused", Contact{Heard: true, Silence: 3 * time.Second})
}

func TestRoundTripIsFastestRecentProbe(t *testing.T) {
	var c contact
	for _, ms := range []time.Duration{1, 900, 5, 7} {
		c.probeSucceeded(ms * time.Millisecond)
	}
	if got := c.describe().RoundTrip; got != 5*time.Millisecond {
		t.Errorf("round trip = %v, want 5ms", got)
	}
	c.probeFailed()
	if got := c.describe().RoundTrip; got != 0 {
		t.Errorf("round trip after a failed probe = %v, want 0", got)
	}
}
