package compat

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// sequenceLength is the number of steps of a sequence. It is enough for a few compactions and
	// dozens of watchers, and small enough to shrink a failure in a minute.
	sequenceLength = 60
	// pairLife is how many sequences run on one pair of servers. Startup takes about a second, and
	// the state left by earlier sequences improves coverage.
	pairLife = 20
	// sliceLength is how many sequences each lane runs in an ordinary test run. Every such run uses the same
	// sequences.
	sliceLength = 60
	// lanes is how many pairs run at the same time. While one pair waits for etcd's 100 ms watch loop, the
	// others can use the CPU.
	lanes = 2
	// differenceLimit is the number of differences after which a run ends.
	differenceLimit = 4
)

// TestDifferential sends random sequences of requests to both servers.
func TestDifferential(t *testing.T) {
	if replay := os.Getenv("KEELSON_COMPAT_REPLAY"); replay != "" {
		replayOnce(t, replay)
		return
	}
	t.Parallel()
	first := firstSeed(t)
	c := &campaign{t: t, kinds: newTally()}
	if d := runTime(t); d > 0 {
		c.deadline = time.Now().Add(d)
	}
	stop := c.progress()
	t.Run("lanes", func(t *testing.T) {
		for lane := range lanes {
			t.Run(strconv.Itoa(lane), func(t *testing.T) {
				t.Parallel()
				c.lane(t, first+uint64(lane)*1_000_000)
			})
		}
	})
	stop()
	t.Logf("first seed %d: %s", first, c)
	t.Logf("kinds of responses:\n%s", c.kinds.table())
}

// campaign is the shared state of the lanes of a test.
type campaign struct {
	t           *testing.T
	deadline    time.Time // if zero, each lane runs sliceLength sequences
	sequences   atomic.Int64
	requests    atomic.Int64
	events      atomic.Int64 // number of events from etcd
	differences atomic.Int64
	crashes     atomic.Int64 // number of crashes of etcd
	kinds       *tally
}

func (c *campaign) String() string {
	return fmt.Sprintf("%d sequences, %d requests to each server, %d events, %d differences, etcd crashed %d times",
		c.sequences.Load(), c.requests.Load(), c.events.Load(), c.differences.Load(), c.crashes.Load())
}

// progress prints a line every minute.
func (c *campaign) progress() (stop func()) {
	tick := time.NewTicker(time.Minute)
	done := make(chan struct{})
	go func() {
		for {
			select {
			case now := <-tick.C:
				fmt.Println(now.Format(time.TimeOnly), c)
			case <-done:
				return
			}
		}
	}()
	return func() { tick.Stop(); close(done) }
}

// more reports whether a lane that has completed the given number of sequences should run another.
func (c *campaign) more(done uint64) bool {
	if c.differences.Load() >= differenceLimit {
		return false
	}
	if c.deadline.IsZero() {
		return done < sliceLength
	}
	return time.Now().Before(c.deadline)
}

func (c *campaign) count(requests int) {
	c.sequences.Add(1)
	c.requests.Add(int64(requests))
}

// lane runs sequences with increasing seeds.
func (c *campaign) lane(t *testing.T, first uint64) {
	for seed := first; c.more(seed - first); {
		r := newRun(t)
		r.kinds, r.events = c.kinds, &c.events
		var history []step
		for range pairLife {
			if !c.more(seed - first) {
				break
			}
			steps := sequence(seed)
			seed++
			before := r.requests
			done, err := r.play(steps)
			c.count(r.requests - before)
			history = append(history, steps[:done]...)
			if err == nil {
				continue
			}
			if last := r.sides[0].server.lastWords(); last != "" {
				// docs/reference/compat.md, row T1: there is no response to compare.
				c.crashes.Add(1)
				t.Logf("etcd crashed: %s\n%s\n%s", last, r.trace[len(r.trace)-1], replayCommand(history))
				break
			}
			c.differences.Add(1)
			report(t, steps[:done], history, err)
			break
		}
		r.close()
	}
}

// sequence returns the steps generated from the given seed.
func sequence(seed uint64) []step {
	out := make([]step, sequenceLength)
	for i := range out {
		out[i] = step{seed, i}
	}
	return out
}

// play performs the steps and the final comparison. It returns the number of steps performed, including the
// step that revealed a difference, if any.
func (r *run) play(steps []step) (int, error) {
	r.trace = nil
	defer r.closeStreams()
	for i, s := range steps {
		r.notef("step %d:%d", s.seed, s.index)
		if err := r.perform(s); err != nil {
			return i + 1, err
		}
		if i+1 < len(steps) && steps[i+1].seed != s.seed {
			// In a replay, also do what happened between two sequences.
			if err := r.endSequence(); err != nil {
				return i + 1, err
			}
		}
	}
	return len(steps), r.endSequence()
}

// endSequence compares all watchers and the whole key space.
func (r *run) endSequence() error {
	err := r.settle()
	r.closeStreams()
	if err != nil {
		return err
	}
	return r.compareState()
}

// report shrinks the sequence that revealed a difference, and prints the result.
func report(t *testing.T, steps, history []step, err error) {
	t.Helper()
	shortest, trace, found := shrink(t, steps, history)
	if found == nil {
		t.Errorf(
			"%v\nThe same steps on new servers did not show this difference again. It was found with:\n%s",
			err,
			replayCommand(history),
		)
		return
	}
	t.Errorf(
		"%v\n\nShortest sequence found:\n    %s\n\nTo see it again:\n%s",
		found,
		strings.Join(trace, "\n    "),
		replayCommand(shortest),
	)
}

// replayCommand returns the shell command that runs the steps again.
func replayCommand(steps []step) string {
	return fmt.Sprintf(
		"    (cd test/compat && KEELSON_COMPAT_REPLAY='%s' go test -count=1 -run 'TestDifferential$' -v .)",
		formatSteps(steps),
	)
}

// formatSteps returns the steps as text, such as 7:1,2,5;8:0.
func formatSteps(steps []step) string {
	var out strings.Builder
	for i, s := range steps {
		switch {
		case i > 0 && steps[i-1].seed == s.seed:
			fmt.Fprintf(&out, ",%d", s.index)
		case i > 0:
			fmt.Fprintf(&out, ";%d:%d", s.seed, s.index)
		default:
			fmt.Fprintf(&out, "%d:%d", s.seed, s.index)
		}
	}
	return out.String()
}

func parseSteps(text string) ([]step, error) {
	var out []step
	for part := range strings.SplitSeq(text, ";") {
		seedText, list, ok := strings.Cut(part, ":")
		seed, err := strconv.ParseUint(seedText, 10, 64)
		if !ok || err != nil {
			return nil, fmt.Errorf("%q is not seed:index,index", part)
		}
		for number := range strings.SplitSeq(list, ",") {
			index, err := strconv.Atoi(number)
			if err != nil {
				return nil, err
			}
			out = append(out, step{seed, index})
		}
	}
	return out, nil
}

func replayOnce(t *testing.T, text string) {
	steps, err := parseSteps(text)
	must(t, err)
	r := newRun(t)
	defer r.close()
	_, err = r.play(steps)
	t.Logf("%s", strings.Join(r.trace, "\n"))
	var d *difference
	if errors.As(err, &d) {
		t.Fatal(d)
	}
}

// runTime returns the value of KEELSON_COMPAT_MINUTES, or 0.
func runTime(t *testing.T) time.Duration {
	text := os.Getenv("KEELSON_COMPAT_MINUTES")
	if text == "" {
		return 0
	}
	minutes, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Fatalf("KEELSON_COMPAT_MINUTES=%s is not a number", text)
	}
	return time.Duration(minutes * float64(time.Minute))
}

func firstSeed(t *testing.T) uint64 {
	switch text := os.Getenv("KEELSON_COMPAT_SEED"); text {
	case "":
		return 1
	case "random":
		return rand.Uint64N(1 << 40)
	default:
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("KEELSON_COMPAT_SEED=%s is not a number", text)
		}
		return seed
	}
}

func TestStepsRoundTrip(t *testing.T) {
	want := "7:1,2,5;8:0;7:3"
	steps, err := parseSteps(want)
	if err != nil || formatSteps(steps) != want {
		t.Fatalf("formatSteps(parseSteps()) = %v, %v; want %s", formatSteps(steps), err, want)
	}
	for _, bad := range []string{"", "7", "x:1", "7:", "7:1,;8:2"} {
		if _, err := parseSteps(bad); err == nil {
			t.Errorf("parseSteps(%q) succeeded, want an error", bad)
		}
	}
}
