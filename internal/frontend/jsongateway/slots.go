package jsongateway

import "runtime"

// slots limit how many goroutines convert large JSON at one time. Go's scheduler gives each busy
// goroutine 10 ms, so beside 100 of them every step of another request would wait half a second.
//
// Small objects need no slot. Huge ones have their own, so that large ones do not wait for them. A
// goroutine waits for a slot in order of arrival. It holds none while it waits for its client.
type slots struct{ large, huge chan struct{} }

// Sizes from which an object is large and huge.
const (
	largeBytes = 16 << 10
	hugeBytes  = 1 << 20
)

func newSlots() slots {
	n := max(1, runtime.GOMAXPROCS(0)/2)
	return slots{large: make(chan struct{}, n), huge: make(chan struct{}, n)}
}

// slot is a taken slot. The zero value is none.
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

// release may be called more than once.
func (s *slot) release() {
	if s.of != nil {
		<-s.of
		s.of = nil
	}
}
