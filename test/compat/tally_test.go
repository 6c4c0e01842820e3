package compat

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// tally counts responses by kind, to show which kinds a run never reached.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func newTally() *tally { return &tally{counts: map[string]int{}} }

// numbers matches the numbers in error messages. They are replaced so that errors that differ only in their
// numbers count as one kind.
var numbers = regexp.MustCompile(`[0-9]+`)

func (c *tally) add(method string, a response) {
	if c == nil {
		return
	}
	kind := "ok"
	if a.err != nil {
		kind = numbers.ReplaceAllString(errorText(a.err), "N")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[method+": "+kind]++
}

func (c *tally) table() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(c.counts)) {
		fmt.Fprintf(&out, "%7d  %s\n", c.counts[kind], kind)
	}
	return out.String()
}
