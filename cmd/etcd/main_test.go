package main

import (
	"cmp"
	"runtime"
	"testing"
)

func TestAddProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	cpus := runtime.NumCPU()
	quota := cmp.Or(cpus-1, 2)
	for _, c := range []struct {
		variable     string
		before, want int
	}{{"2", cpus, cpus}, {"", quota, quota}, {"", cpus, cpus + spareProcessors}} {
		t.Setenv("GOMAXPROCS", c.variable)
		runtime.GOMAXPROCS(c.before)
		addProcessors(true)
		if runtime.GOMAXPROCS(0) != c.want {
			t.Errorf("%+v: GOMAXPROCS = %d, want %d", c, runtime.GOMAXPROCS(0), c.want)
		}
	}
	addProcessors(false)
	if runtime.GOMAXPROCS(0) > cpus {
		t.Errorf("%d afterwards", runtime.GOMAXPROCS(0))
	}
}
