package jsongateway

import "runtime"

// slots limits how many goroutines convert large JSON objects at a time. Go's scheduler gives each busy
// goroutine 10 ms, so with 100 of them every step of another request would wait half a second.
//
// Small objects need no slot. Huge objects have separate slots so that they do not delay large ones.
// Slots are granted in order of arrival, and a goroutine never holds one while it waits for its client.
type slots struct{ large, huge chan struct{} }

// These are the minimum sizes of large and huge objects.
const (
	largeBytes = 16 << 10
	hugeBytes  = 1 << 20
)

func newSlots() slots {
	n := max(1, runtime.GOMAXPROCS(0)/2)
	return slots{large: make(chan struct{}, n), huge: make(chan struct{}, n)}
}

// slot is an acquired slot. The zero value holds nothing.
type slot struct{ of chan struct{} }

// take waits for the slot that an object of this size needs.
func (s slots) take(bytes int) slot {
	if bytes < largeBytes {
		return slot{}
	}
	of := s.large
	if bytes >= hugeBytes {
		of = s.huge
	}
	of <- struct{}{}
	return slot{of}
}

// release frees the slot. It may be called more than once.
func (s *slot) release() {
	if s.of != nil {
		<-s.of
		s.of = nil
	}
}
