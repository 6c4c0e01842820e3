package main

import (
	"runtime"
	"testing"
)

func TestAddProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	cpus := runtime.NumCPU()
	for _, c := range []struct {
		variable     string
		before, want int
	}{{"2", cpus, cpus}, {"", cpus + 1, cpus + 1}, {"", cpus, cpus + spareProcessors}} {
		t.Setenv("GOMAXPROCS", c.variable)
		runtime.GOMAXPROCS(c.before)
		if addProcessors(true); runtime.GOMAXPROCS(0) != c.want {
			t.Errorf("%+v: %d", c, runtime.GOMAXPROCS(0))
		}
	}
	if addProcessors(false); runtime.GOMAXPROCS(0) > cpus {
		t.Errorf("%d afterwards", runtime.GOMAXPROCS(0))
	}
}
