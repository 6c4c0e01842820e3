package watch

import (
	"runtime"
	"testing"
)

// TestWorkers checks that catch-up workers leave half of the CPUs for other work.
func TestWorkers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for cpus, want := range map[int]int{1: 1, 2: 1, 3: 1, 4: 2, 64: 2} {
		runtime.GOMAXPROCS(cpus)
		if n := (Config{}).withDefaults().Workers; n != want {
			t.Errorf("%d CPUs: %d workers, want %d", cpus, n, want)
		}
	}
}
