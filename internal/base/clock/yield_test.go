package clock

import (
	"testing"
	"time"
)

// TestYieldOnABusyMachine checks that yielding stretches a second of work to about 1.5 s, no matter how
// long other threads run.
func TestYieldOnABusyMachine(t *testing.T) {
	start := time.Unix(1, 0)
	now := start
	var y Yielder
	for range 10_000 {
		now = now.Add(100 * time.Microsecond)
		y.yield(func() time.Time { return now }, func() { now = now.Add(20 * time.Millisecond) })
	}
	if took := now.Sub(start); took.Round(100*time.Millisecond) != 1500*time.Millisecond {
		t.Errorf("elapsed time = %v, want about 1.5s", took)
	}
}
