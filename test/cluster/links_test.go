package cluster

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// A link is the connection from one member to another. Members are identified by number.
type link struct{ from, to int }

// linkFaults describes the faults in effect on a link.
type linkFaults struct {
	cut         bool          // nothing arrives, and the sender gets no error
	delay       time.Duration // one way
	dropPercent int
}

// links holds the faults of all links. The nemesis changes the faults, and the network applies them.
type links struct {
	mu      sync.Mutex
	byLink  map[link]linkFaults
	changed chan struct{} // closed and replaced on every change
	rng     *rand.Rand
}

func newLinks(seed uint64) *links {
	return &links{byLink: map[link]linkFaults{}, changed: make(chan struct{}), rng: rand.New(rand.NewPCG(seed, 1))}
}

// look returns the current faults of a link, and a channel that is closed when any link changes.
func (l *links) look(from, to int) (linkFaults, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byLink[link{from, to}], l.changed
}

// isLost decides at random whether a packet is lost.
func (l *links) isLost(w linkFaults) bool {
	if w.dropPercent == 0 {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rng.IntN(100) < w.dropPercent
}

func (l *links) change(f func(map[link]linkFaults)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.byLink)
	close(l.changed)
	l.changed = make(chan struct{})
}

// cut cuts one direction of a link. The opposite direction still works.
func (l *links) cut(from, to int) {
	l.change(func(m map[link]linkFaults) {
		w := m[link{from, to}]
		w.cut = true
		m[link{from, to}] = w
	})
}

// restore undoes cut for one direction of a link.
func (l *links) restore(from, to int) {
	l.change(func(m map[link]linkFaults) {
		w := m[link{from, to}]
		w.cut = false
		m[link{from, to}] = w
	})
}

// split cuts all links between two groups, in both directions.
func (l *links) split(a, b []int) {
	for _, x := range a {
		for _, y := range b {
			l.cut(x, y)
			l.cut(y, x)
		}
	}
}

// degrade sets the delay and loss rate of a link. A link that is cut stays cut.
func (l *links) degrade(from, to int, delay time.Duration, dropPercent int) {
	l.change(func(m map[link]linkFaults) {
		w := m[link{from, to}]
		w.delay, w.dropPercent = delay, dropPercent
		m[link{from, to}] = w
	})
}

// heal ends the faults of all links.
func (l *links) heal() { l.change(func(m map[link]linkFaults) { clear(m) }) }

func (l *links) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprint(l.byLink)
}
