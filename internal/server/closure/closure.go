package closure

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Reason is one reason to keep a member closed. Its functions are called from many goroutines and must not block.
type Reason struct {
	// Name is the name of the failed check in /readyz, such as "auth_file".
	Name string
	// Err returns the error for clients while the reason applies, and otherwise nil. The error should be an
	// *errs.Error with the code Unavailable. Err runs for every request, so it must neither lock nor allocate when it
	// returns nil.
	Err func() error
	// Detail tells the operator what the member is waiting for. Anybody can read it in /readyz. It may be nil.
	Detail func() string
	// Exempt reports whether a unary call is served in spite of this reason, given its decoded request, such as a
	// *pb.StatusRequest. Other reasons still apply to the call. Streams are never exempt. It may be nil.
	Exempt func(request any) bool
}

// Set holds the reasons of a member. The zero value has none, and a nil Set may be checked too. All methods may be
// called from any goroutine.
type Set struct {
	mu      sync.Mutex // serializes Add
	reasons atomic.Pointer[[]Reason]
}

// Add adds a reason. To reject the very first client, it must be called before the member serves clients.
func (s *Set) Add(r Reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := append(slices.Clone(s.all()), r)
	s.reasons.Store(&all)
}

func (s *Set) all() []Reason {
	if s == nil {
		return nil
	}
	if all := s.reasons.Load(); all != nil {
		return *all
	}
	return nil
}

// Check returns the error of the first reason that rejects a call, or nil if there is none. The request is nil for a
// stream.
func (s *Set) Check(request any) error {
	for _, r := range s.all() {
		err := r.Err()
		if err == nil {
			continue
		}
		if request == nil || r.Exempt == nil || !r.Exempt(request) {
			return err
		}
	}
	return nil
}

// Active describes a reason that currently applies.
type Active struct {
	Name string
	Text string // the error, followed by the detail
}

// Active returns the reasons that currently apply, in the order in which they were added.
func (s *Set) Active() (active []Active) {
	for _, r := range s.all() {
		err := r.Err()
		if err == nil {
			continue
		}
		text := err.Error()
		if r.Detail != nil {
			text += ": " + r.Detail()
		}
		active = append(active, Active{Name: r.Name, Text: text})
	}
	return active
}
