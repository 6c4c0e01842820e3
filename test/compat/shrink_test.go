package compat

import (
	"slices"
	"testing"
	"time"
)

const (
	// shrinkTime limits the search. Every attempt starts two new servers.
	shrinkTime = 2 * time.Minute
)

// shrink finds a short list of steps that reproduces a difference on new servers. It first tries the steps of
// the failed sequence. If those are not enough, it tries all steps since the pair was started, because the
// failure may depend on state left by earlier sequences.
func shrink(t *testing.T, steps, history []step) (best []step, trace []string, found error) {
	until := time.Now().Add(shrinkTime)
	try := func(candidate []step) bool {
		r := newRun(t)
		defer r.close()
		done, err := r.play(candidate)
		if err == nil {
			return false
		}
		best, trace, found = slices.Clone(candidate[:done]), r.trace, err
		return true
	}
	if !try(steps) && !try(history) {
		return nil, nil, nil
	}
	for size := (len(best) + 1) / 2; size >= 1 && time.Now().Before(until); {
		removed := false
		for at := 0; at < len(best) && time.Now().Before(until); {
			candidate := slices.Delete(slices.Clone(best), at, min(at+size, len(best)))
			if len(candidate) > 0 && try(candidate) {
				removed = true
				continue
			}
			at += size
		}
		if size == 1 && !removed {
			break
		}
		size = max(size/2, 1)
	}
	return best, trace, found
}
