//go:build lockcheck

package lockorder

import (
	"fmt"
	"slices"
	"sync"

	"github.com/petermattis/goid"
)

// Mutex is a mutex of rank R that panics when it is locked out of order.
type Mutex[R Rank] struct {
	mu   sync.Mutex
	hold hold // guarded by mu
}

// hold records that a goroutine holds a lock.
type hold struct {
	goroutine int64
	rank      Rank
}

// shards records the locks currently held, by goroutine ID. A single table would synchronize all goroutines with
// each other, which would hide data races from the race detector.
var shards [1024]struct {
	mu    sync.Mutex
	holds []hold
}

// Lock locks m. It panics if the goroutine holds a lock of the same or a later rank.
func (m *Mutex[R]) Lock() {
	var rank R
	wanted := hold{goid.Get(), rank}
	wanted.check()
	m.mu.Lock()
	m.hold = wanted
	wanted.add()
}

// TryLock tries to lock m. It cannot deadlock, so any order is allowed.
func (m *Mutex[R]) TryLock() bool {
	if !m.mu.TryLock() {
		return false
	}
	var rank R
	m.hold = hold{goid.Get(), rank}
	m.hold.add()
	return true
}

// Unlock unlocks m. As with sync.Mutex, any goroutine may call it.
func (m *Mutex[R]) Unlock() {
	m.hold.remove()
	m.mu.Unlock()
}

func (h hold) check() {
	s := &shards[h.goroutine%int64(len(shards))]
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, held := range s.holds {
		if held.goroutine == h.goroutine && held.rank.position() >= h.rank.position() {
			panic(fmt.Sprintf("lockorder: locking %T while holding %T", h.rank, held.rank))
		}
	}
}

func (h hold) add() {
	s := &shards[h.goroutine%int64(len(shards))]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds = append(s.holds, h)
}

func (h hold) remove() {
	s := &shards[h.goroutine%int64(len(shards))]
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.holds, h)
	s.holds = slices.Delete(s.holds, i, i+1)
}
