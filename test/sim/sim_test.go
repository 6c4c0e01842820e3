package sim

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/testing/consistency"
)

// These flags select longer runs or replay a single history.
var (
	simSeed    = flag.Uint64("sim.seed", 0, "run only the history with this seed")
	simSteps   = flag.Int("sim.steps", 0, "rounds of faults in a history; 0 uses the default")
	simMembers = flag.Int("sim.members", 0, "cluster size; 0 means three for odd seeds and five for even ones")
	simRuns    = flag.Int("sim.runs", 0, "number of histories to run")
	simTime    = flag.Duration("sim.time", 0, "how long to keep running histories")
	simFirst   = flag.Uint64("sim.first", 1, "seed of the first of several histories")
	simFaults  = flag.String("sim.faults", "", "comma-separated names of the only faults to use")
	simPlant   = flag.String("sim.plant", "", "name of a bug in injectedbugs_test.go to inject")
	simKeep    = flag.String("sim.keep", "", "directory for the journals of failed histories, and for all transcripts")
)

// TestMain trades memory for CPU time. The histories allocate much and keep little, so the garbage collector would
// otherwise run almost all the time. A replaying build keeps more, because it never empties a sync.Pool in a history.
func TestMain(m *testing.M) {
	if !canReplay() {
		debug.SetGCPercent(400)
		debug.SetMemoryLimit(512 << 20)
	}
	m.Run()
}

// defaultSteps is the number of rounds in a history of "make sim".
const defaultSteps = 12

// scriptOf returns the script for a seed.
func scriptOf(seed uint64, steps int) script {
	s := script{seed: seed, members: 3 + 2*int((seed+1)%2), steps: steps, planted: plant(*simPlant), crowded: seed%5 == 0}
	s.backedUp = seed%7 < 3 // Seven shares no factor with the periods of the other settings.
	if *simSteps > 0 {
		s.steps = *simSteps
	}
	if *simMembers > 0 {
		s.members = *simMembers
	}
	if *simFaults != "" {
		s.only = strings.Split(*simFaults, ",")
	}
	// Choose these settings at random, because the low bits of the seed already determine the cluster's size and
	// encryption.
	rng := rand.New(rand.NewPCG(seed, 5))
	s.damage = rng.IntN(2) == 0
	for range 1 + rng.IntN(max(1, (s.members-1)/2)) {
		o := outages[rng.IntN(len(outages))]
		if s.members >= 3 && (len(s.only) == 0 || slices.Contains(s.only, o.name)) {
			s.outages = append(s.outages, o)
		}
	}
	return s
}

// TestSim runs a few histories, or as many as the flags specify.
func TestSim(t *testing.T) {
	start := clock.Real{}.Now()
	elapsed := func() time.Duration { return clock.Real{}.Now().Sub(start) }
	switch {
	case *simSeed > 0:
		judge(t, scriptOf(*simSeed, defaultSteps))
	case *simTime > 0 || *simRuns > 0:
		for seed := *simFirst; !t.Failed(); seed++ {
			n := int(seed - *simFirst)
			if *simRuns > 0 && n >= *simRuns || *simTime > 0 && elapsed() > *simTime {
				t.Logf("%d histories in %v", n, elapsed().Round(time.Second))
				return
			}
			s := scriptOf(seed, defaultSteps)
			s.twice = seed%20 == 0
			judge(t, s)
		}
	case testing.Short():
		judge(t, scriptOf(1, 2))
	default:
		for seed := uint64(1); seed <= 4; seed++ {
			judge(t, scriptOf(seed, 6))
		}
	}
}

// TestWritesGoOn checks that writes are acknowledged during every fault that leaves a majority intact.
func TestWritesGoOn(t *testing.T) {
	skipIfShort(t)
	for _, members := range []int{3, 5} {
		judge(t, script{seed: uint64(members), members: members, aim: leaders})
		judge(t, script{seed: uint64(members), members: members, aim: followers})
	}
}

// TestHurriedClients sends requests without pauses while checkpoints are taken, so that many
// writes share a sync and reads overlap with writes.
func TestHurriedClients(t *testing.T) {
	skipIfShort(t)
	for _, members := range []int{1, 3} {
		judge(t, script{seed: 1, members: members, hurried: time.Second})
	}
}

// TestBacklog queues writes on all three members, and checks that no write is both rejected and applied.
func TestBacklog(t *testing.T) {
	skipIfShort(t)
	for seed := uint64(1); seed <= 20; seed++ {
		rec, _ := judge(t, script{seed: seed, members: 3, hurried: 2 * time.Second, crowded: true})
		if slices.ContainsFunc(
			rec.Operations,
			func(op consistency.Operation) bool { return strings.Contains(op.Error, errs.ErrOverLimit.Text) },
		) {
			return
		}
	}
	t.Error("no write was refused")
}

// TestMembersChange adds, promotes and replaces members while others lose power.
func TestMembersChange(t *testing.T) {
	skipIfShort(t)
	judge(t, script{seed: 1, members: 3, steps: 8, only: []string{"new member for old", "power cut of one"}})
}

// judge runs a history and reports its problems. If the build supports replay, a failing history is run a second
// time to confirm that the printed command reproduces it.
func judge(t *testing.T, s script) (*consistency.Record, *journal) {
	t.Helper()
	if canReplay() {
		// Print the command first, in case the history panics or hangs.
		t.Logf("running %s", describeRun(t, s))
	}
	rec, j := execute(t, s)
	var first []string
	if canReplay() {
		// Take the transcript before calling Check, which fills in the outcomes that it can deduce.
		first = transcript(t, rec, j)
	}
	v := consistency.Check(rec, "")
	t.Logf("%s; %d terms, %d snapshots installed, %d repairs", v.Summary(rec), len(j.leaders),
		j.count("applied snapshot"), j.count(repairedMessage))
	if canReplay() {
		t.Log(digest(first))
		if s.twice || len(v.Problems) > 0 {
			checkReplay(t, s, first)
		}
	}
	if len(v.Problems) == 0 {
		return rec, j
	}
	t.Errorf("%v\nfailed %s", v, describeRun(t, s))
	if *simKeep != "" {
		keep(t, fmt.Sprintf("sim-%d.log", s.seed), []byte(v.String()+"\n"+j.newest(journalLines)))
		b, err := json.MarshalIndent(rec, "", " ")
		if err != nil {
			t.Error(err)
		}
		keep(t, fmt.Sprintf("sim-%d.json", s.seed), b)
		return rec, j
	}
	t.Log(j.newest(150))
	return rec, j
}

func keep(t *testing.T, name string, b []byte) {
	if err := os.WriteFile(filepath.Join(*simKeep, name), b, 0o600); err != nil {
		t.Error(err)
	}
}

// execute runs a history in its own bubble.
func execute(t *testing.T, s script) (rec *consistency.Record, j *journal) {
	t.Helper()
	if canReplay() {
		stop := seedScheduler(t, s.seed)
		defer stop()
	}
	synctest.Test(t, func(t *testing.T) {
		if s.backedUp {
			s.backups = newBucket(t)
			s.backups.rng = rand.New(rand.NewPCG(s.seed, 6))
		}
		rec, j = s.execute()
	})
	return rec, j
}
