package sim

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"keelson/internal/testing/consistency"
)

// seedScheduler makes the seed determine the order of goroutines in the next bubble, until stop is called. It is
// nil unless the test binary was built with the runtime overlay; see overlay_test.go.
var seedScheduler func(t *testing.T, seed uint64) (stop func())

func canReplay() bool { return seedScheduler != nil }

// transcript returns everything that two runs of a seed must have in common: the journal, followed by
// the record of what the clients saw.
func transcript(t *testing.T, rec *consistency.Record, j *journal) []string {
	t.Helper()
	seen, err := json.MarshalIndent(rec, "", " ")
	must(t, err)
	text := j.newest(journalLines) + "\n" + string(seen)
	lines := strings.Split(text, "\n")
	if *simKeep != "" {
		keep(t, fmt.Sprintf("sim-%d-%s.txt", rec.Seed, digest(lines)), []byte(text))
	}
	return lines
}

// digest summarizes a transcript, so that runs in different processes can be compared.
func digest(transcript []string) string {
	sum := sha256.Sum256([]byte(strings.Join(transcript, "\n")))
	return fmt.Sprintf("transcript-%x", sum[:8])
}

// checkReplay runs a history again and reports the first line that differs from the first run.
func checkReplay(t *testing.T, s script, first []string) {
	t.Helper()
	rec, j := execute(t, s)
	second := transcript(t, rec, j)
	if slices.Equal(first, second) {
		t.Logf("seed %d: a second run was identical", s.seed)
		return
	}
	same := 0
	for same < min(len(first), len(second)) && first[same] == second[same] {
		same++
	}
	around := func(lines []string) string {
		return strings.Join(lines[max(0, same-3):min(len(lines), same+3)], "\n")
	}
	t.Errorf("two runs differ from line %d on, so something other than the seed affects the history\n"+
		"first run:\n%s\nsecond run:\n%s\nfailed %s", same+1, around(first), around(second), describeRun(t, s))
}

// commit returns the checked-out commit. It asks git, because test binaries carry no version control information.
var commit = sync.OnceValue(func() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty", "--abbrev=12", "--exclude=*").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
})

// describeRun returns a description of a history, including the command that reruns it.
func describeRun(t *testing.T, s script) string {
	command := "make sim"
	var args []string
	if t.Name() == "TestSim" {
		command += fmt.Sprintf(" SEED=%d", s.seed)
		if s.steps != defaultSteps && *simSteps == 0 {
			args = append(args, fmt.Sprintf("-sim.steps=%d", s.steps))
		}
	} else { // the other tests have fixed scripts
		args = append(args, fmt.Sprintf("-run=%q", t.Name()))
	}
	flag.Visit(func(f *flag.Flag) {
		selectsSeeds := slices.Contains([]string{"sim.seed", "sim.first", "sim.runs", "sim.time"}, f.Name)
		if strings.HasPrefix(f.Name, "sim.") && !selectsSeeds {
			args = append(args, fmt.Sprintf("-%s=%q", f.Name, f.Value))
		}
	})
	if len(args) > 0 {
		command += " ARGS='" + strings.ReplaceAll(strings.Join(args, " "), "'", `'\''`) + "'"
	}
	how := "replay"
	if !canReplay() {
		how = "this build cannot replay; for the same faults in a reproducible order"
	}
	return fmt.Sprintf("seed %d at commit %s with %s %s/%s; %s: %s",
		s.seed, commit(), runtime.Version(), runtime.GOOS, runtime.GOARCH, how, command)
}
