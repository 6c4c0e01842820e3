// Runner runs the repository's test suites and prints one summary of them all: how many tests passed,
// which failed, and which were skipped and why. It is what "make test", "make test-all" and
// "make race" call.
//
// Usage, from the root of the repository:
//
//	go run ./test/runner [-run REGEXP] SUITE...
//
// The suites are listed in suites.go, and "all" selects the ones that "make test-all" runs. A failure does
// not stop the remaining suites. The exit code is 1 if anything failed.
//
// The runner exists because the tests are spread over several Go modules, which a single "go test"
// cannot cover. It uses only the standard library, so it adds no download to "make test".
package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"time"
)

const (
	// parallelSuites is 2 because most long suites spend much of their time waiting for clocks and
	// for other processes.
	parallelSuites = 2
	// progressInterval is the time between two lines that name the packages still running.
	progressInterval = 30 * time.Second
	// packageTimeout is only meant to end a hang. It is generous because a busy machine can take ten times as
	// long as an idle one.
	packageTimeout = "40m"
)

func main() {
	pattern := flag.String("run", "", "run only the tests that match this regular expression")
	flag.Parse()
	selected, err := selectSuites(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
		os.Exit(2)
	}

	start := time.Now()
	r := newReport(os.Stdout)
	go func() {
		for range time.Tick(progressInterval) {
			r.printProgress(time.Since(start))
		}
	}()

	queue := make(chan suite)
	var workers sync.WaitGroup
	for range parallelSuites {
		workers.Go(func() {
			for s := range queue {
				if err := s.run(r, *pattern); err != nil {
					r.addFailure("suite "+s.name, err.Error())
				}
			}
		})
	}
	for _, s := range selected {
		queue <- s
	}
	close(queue)
	workers.Wait()

	r.printSummary(time.Since(start))
	if len(r.failed) > 0 {
		os.Exit(1)
	}
}

// run runs the suite and adds its results to the report r. It returns only errors that are not already in the
// report, such as a failure to download a module.
func (s suite) run(r *report, pattern string) error {
	// Vet is left to "make lint", because it would analyze every dependency first.
	args := append([]string{"test", "-json", "-vet=off", "-timeout=" + packageTimeout}, s.args...)
	cmd := exec.Command("go", args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), s.env...)
	if s.prepare != nil {
		if err := s.prepare(cmd); err != nil {
			return err
		}
	}
	if pattern != "" {
		cmd.Args = append(cmd.Args, "-run="+pattern)
	}

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	sawFailure := r.read(stdout)
	if err := cmd.Wait(); err != nil && !sawFailure {
		return fmt.Errorf("go test: %w\n%s", err, &stderr)
	}
	return nil
}
