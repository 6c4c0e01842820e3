package watch

import (
	"runtime"
	"testing"
)

// TestWorkers: catch-up workers leave half of the processors to others.
func TestWorkers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for processors, want := range map[int]int{1: 1, 2: 1, 3: 1, 4: 2, 64: 2} {
		runtime.GOMAXPROCS(processors)
		if n := (Config{}).withDefaults().Workers; n != want {
			t.Errorf("%d processors: %d workers, want %d", processors, n, want)
		}
	}
}
