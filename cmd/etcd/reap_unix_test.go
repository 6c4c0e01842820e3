//go:build unix

package main

import (
	"sync"
	"testing"
)

// TestProgramsOfProcess1 checks that reap does not steal the exit status of a program that the server started.
func TestProgramsOfProcess1(t *testing.T) {
	var children sync.Mutex
	go reap(&children) // until the tests end
	run := programs(&children)
	for i := range 100 {
		if out, err := run(t.Context(), "pwd", nil); err != nil || len(out) == 0 {
			t.Fatalf("run %d: %q, error %v", i, out, err)
		}
	}
}
