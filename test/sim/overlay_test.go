//go:build replay

// This file needs the runtime overlay that test/replay generates. "make sim" generates the overlay and builds with
// it.

package sim

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	_ "unsafe" // for go:linkname
)

var simOrder = flag.Uint64("sim.order", 0, "keep the seed's faults, but choose another order of goroutines")

// lockOdds sets how often Mutex.Lock lets another goroutine run first: once in every lockOdds calls, on
// average.
const lockOdds = 8

//go:linkname replayStart runtime.replayStart
func replayStart(seed uint64, lockOdds uint32)

//go:linkname replayStop runtime.replayStop
func replayStop()

func init() {
	runtime.GOMAXPROCS(1)
	seedScheduler = func(t *testing.T, seed uint64) func() {
		cryptotest.SetGlobalRandom(t, seed) // raft draws its election timeouts from crypto/rand
		replayStart(seed^*simOrder<<32, lockOdds)
		return func() {
			replayStop()
			// A sync.Pool is not emptied during a history, so it keeps the history's members alive. Emptying the
			// pools takes two garbage collections.
			runtime.GC()
			runtime.GC()
		}
	}
}

// TestReplay checks that a seed produces the same history after other histories have run in this process as it
// does on its own under "make sim SEED=n", even if the garbage collector runs at different times.
func TestReplay(t *testing.T) {
	// Together these seeds cover both cluster sizes, encryption, authentication and damaged files.
	for _, seed := range []uint64{3, 4, 5, 6} {
		s := scriptOf(seed, defaultSteps)
		rec, j := execute(t, s)
		here := transcript(t, rec, j)

		alone := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestSim$", "-test.v",
			fmt.Sprint("-sim.seed=", seed))
		alone.Env = append(os.Environ(), "GOGC=60")
		out, err := alone.CombinedOutput()
		if err != nil {
			t.Errorf("seed %d in a process of its own: %v\n%s", seed, err, out)
		} else if !strings.Contains(string(out), digest(here)) {
			t.Errorf("seed %d in a process of its own printed\n%s\nwant %s", seed, out, digest(here))
			checkReplay(t, s, here)
		}
	}
}

// TestReplayVariesOrder checks that determinism does not cost coverage: different seeds reach every
// order of four goroutines, and expose a race between two critical sections.
func TestReplayVariesOrder(t *testing.T) {
	orders := map[string]bool{}
	lostUpdates := 0
	for seed := range uint64(300) {
		stop := seedScheduler(t, seed)
		synctest.Test(t, func(*testing.T) {
			var mu sync.Mutex
			order := ""
			for _, name := range "abcd" {
				go func() {
					mu.Lock()
					seen := order
					mu.Unlock()
					mu.Lock()
					order = seen + string(name)
					mu.Unlock()
				}()
			}
			synctest.Wait()
			if len(order) == 4 {
				orders[order] = true
			} else {
				lostUpdates++
			}
		})
		stop()
	}
	if len(orders) != 24 {
		t.Errorf("the seeds reached %d orders of four goroutines, want all 24", len(orders))
	}
	if lostUpdates == 0 {
		t.Error("no seed lost an update between two critical sections, want at least one")
	}
}
