package clock

import (
	"testing"
	"time"
)

func TestRealFires(t *testing.T) {
	var clk Clock = Real{}
	before := clk.Now()
	tm := clk.NewTimer(time.Nanosecond)
	if at := <-tm.C(); at.Before(before) {
		t.Fatalf("the timer fired at %v, want no earlier than %v", at, before)
	}
	tm.Reset(time.Hour)
	if !tm.Stop() {
		t.Fatal("Stop of an armed timer reports false")
	}
	tick := clk.NewTicker(time.Millisecond)
	<-tick.C()
	tick.Stop()
}
